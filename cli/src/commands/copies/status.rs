//! `copies status`: whether every item has its copies, and the progress of the repair.

use super::{Context, verification};
use crate::{
    exit::{CommandError, Exit},
    output::{Bar, Out, dash},
};
use tenure_client::{
    copies::{RebalanceStatus, RepairStatus, StorageNodeSummary},
    ops::CopiesView,
};
use tenure_core::values::ServiceName;
use tenure_core::values::grammar::{self, agreeing, counted};

pub(super) async fn run(
    service: Option<ServiceName>,
    wait: bool,
    context: &Context,
) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let mut total = 0;
    let mut bar = Bar::new(context.out.json);
    let all = loop {
        let all = ops.copies_status(service.as_deref()).await?;
        let left: u64 = all
            .iter()
            .map(|status| status.summary.under_replicated)
            .sum();
        if !wait || left == 0 || !context.looks_again().await {
            break all;
        }
        total = left.max(total);
        let repair = all
            .iter()
            .filter_map(|status| status.repair.as_ref())
            .find(|repair| repair.items > 0);
        let pace = repair
            .map(|repair| format!("; {}", running(repair)))
            .unwrap_or_default();
        bar.draw(
            total - left,
            total,
            &format!("{} under-replicated{pace}", counted(left, "item")),
        );
    };
    drop(bar);
    context.out.show(&all, || {
        if all.is_empty() {
            return "no service keeps copies of items".to_owned();
        }
        let sections: Vec<String> = all.iter().map(|status| text(context.out, status)).collect();
        sections.join("\n\n")
    })?;
    let worst = all.iter().map(|service| service.status.into()).max();
    Ok(worst.unwrap_or(Exit::Ok))
}

fn text(out: Out, status: &CopiesView) -> String {
    let mut lines = vec![heading(status)];
    for (copies, items) in &status.summary.by_usable {
        lines.push(format!(
            "  {} with {}",
            counted(items, "item"),
            counted(copies, "up-to-date copy")
        ));
    }
    lines.extend(status.repair.iter().flat_map(repair));
    lines.extend(
        status
            .notes
            .iter()
            .map(|(node, note)| format!("{node}: {note}")),
    );
    lines.extend(status.rebalance.map(rebalance));
    lines.extend(status.verify.as_ref().map(verification));
    format!(
        "{}\n\n{}",
        lines.join("\n"),
        storage_nodes(out, &status.storage_nodes)
    )
}

fn heading(status: &CopiesView) -> String {
    let name = &status.service;
    let summary = &status.summary;
    let items = counted(summary.items, "item");
    let bytes = grammar::size(summary.bytes);
    let lacking = match summary.under_replicated {
        0 => "none is under-replicated".to_owned(),
        lacking => {
            let missing = grammar::size(summary.missing_bytes);
            format!(
                "{lacking} {} under-replicated, with {missing} left to copy",
                agreeing(lacking, "is", "are")
            )
        }
    };
    let unwritten = match summary.unwritten {
        0 => String::new(),
        unwritten => format!(", {unwritten} not written yet"),
    };
    format!("{name}: {items}, {bytes}{unwritten}; {lacking}")
}

fn running(repair: &RepairStatus) -> String {
    let mut text = format!("{} running", counted(repair.running, "transfer"));
    if repair.bytes_per_second > 0 {
        let rate = grammar::size(repair.bytes_per_second);
        text.push_str(&format!(", {rate}/s"));
    }
    if let Some(left) = repair.remaining {
        text.push_str(&format!(
            ", about {} left",
            tenure_core::values::Millis::from(left)
        ));
    }
    text
}

/// The progress of the repair, and why some items wait.
fn repair(repair: &RepairStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if repair.running > 0 || repair.items > 0 || repair.done > 0 {
        let done = counted(repair.done, "copy");
        let bytes = grammar::size(repair.done_bytes);
        let running = running(repair);
        let failed = counted(repair.failed, "attempt");
        lines.push(format!(
            "repair: {running}; {done} made ({bytes}) and {failed} failed since the last leader election"
        ));
    }
    if repair.paused {
        lines.push("repair is paused; `tenure resume` ends the pause".to_owned());
    }
    let waits = [
        (
            repair.waits_for_grace,
            "waiting for a lost node to return (`repair_grace`)",
        ),
        (
            repair.waits_for_limits,
            "waiting for other transfers to finish",
        ),
        (
            repair.waits_after_failure,
            "waiting for a retry after a failed transfer",
        ),
        (
            repair.no_source,
            "without an up-to-date copy that can be read now",
        ),
        (repair.no_room, "waiting because no other node has room"),
    ];
    for (items, why) in waits {
        if items > 0 {
            lines.push(format!("  {} {why}", counted(items, "item")));
        }
    }
    lines
}

fn rebalance(status: RebalanceStatus) -> String {
    let state = if status.paused {
        "is paused"
    } else {
        "is running"
    };
    let bytes = grammar::size(status.bytes);
    format!(
        "rebalancing {state}: {} of {} checked, {} to move ({bytes})",
        status.looked,
        counted(status.total, "item"),
        counted(status.moves, "copy")
    )
}

fn storage_nodes(out: Out, storage_nodes: &[StorageNodeSummary]) -> String {
    let header = [
        "node",
        "zone",
        "state",
        "weight",
        "items",
        "up to date",
        "bytes",
        "free",
        "load",
    ];
    out.table(header, storage_nodes, |storage_node| {
        [
            storage_node.name.clone(),
            dash(Some(&storage_node.zone)),
            state(storage_node).to_owned(),
            storage_node.weight.to_string(),
            storage_node.items.to_string(),
            storage_node.fresh.to_string(),
            grammar::size(storage_node.fresh_bytes),
            dash(storage_node.free.map(grammar::size)),
            format!("{} %", storage_node.load / 10),
        ]
    })
}

fn state(storage_node: &StorageNodeSummary) -> &'static str {
    if storage_node.lost {
        "lost"
    } else if storage_node.draining {
        "draining"
    } else if storage_node.is_disk_low() {
        "disk low"
    } else {
        "ok"
    }
}
