//! `receipts`: the latest changes of primary, and the evidence for each, one fact a line.

use super::{Context, instance::position};
use crate::{
    exit::{CommandError, Exit},
    output::escape,
};
use clap::Args;
use tenure_client::ops::ReceiptView;
use tenure_core::records::{Completeness, Evidence, FenceProof, Phase, Receipt};
use tenure_core::values::{Epoch, Millis, ServiceName};

/// Width of the label column.
const LABEL_WIDTH: usize = 12;

/// Which receipts to show.
#[derive(Debug, Args)]
#[command(after_help = "\
A receipt is Tenure's record of one change of primary. It says why the primary changed, which writes are safe, how
the old primary was stopped, and how long each step took. The newest receipt comes first.

Example:
  tenure receipts redis-server --limit 3
  tenure receipts redis-server --epoch 2")]
pub struct ReceiptsArgs {
    /// Name of the service [default: all]
    service: Option<ServiceName>,
    /// Show at most N receipts
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    /// Show the receipt of this epoch, such as 2, or 1:2 in era 1; wait for it, for at most
    /// --deadline
    #[arg(long, requires = "service", conflicts_with = "limit", value_parser = crate::args::epoch)]
    epoch: Option<Epoch>,
}

pub(super) async fn run(args: ReceiptsArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let all = match (&args.service, args.epoch) {
        (Some(service), Some(epoch)) => vec![ops.receipt(service, epoch).await?],
        (service, _) => ops.receipts(service.as_deref(), args.limit).await?,
    };
    context.out.show(&all, || match all.is_empty() {
        true => "There are no receipts, because Tenure has not moved a primary yet.".to_owned(),
        false => Vec::from_iter(all.iter().map(block)).join("\n\n"),
    })?;
    Ok(Exit::Ok)
}

/// The whole receipt.
fn block(view: &ReceiptView) -> String {
    let ReceiptView {
        service,
        epoch,
        to,
        stamp_ms: at,
        ..
    } = view;
    let heading = match &view.from {
        None => format!("{to} became the first primary of {service} at {at} (epoch {epoch:#})."),
        Some(from) if from == to => {
            format!(
                "{to} stayed the primary of {service} after a restart at {at} (epoch {epoch:#})."
            )
        }
        Some(from) => format!(
            "{service} {} over from {from} to {to} at {at} (epoch {epoch:#}), because {}.",
            if is_planned(&view.record) {
                "switched"
            } else {
                "failed"
            },
            view.record.account.clause()
        ),
    };
    format!("{}\n{}", escape(&heading), body(view))
}

/// The receipt without its heading.
pub(super) fn body(view: &ReceiptView) -> String {
    let account = &view.record.account;
    let data = [account.safe_writes()].into_iter();
    let mut lines = Vec::from_iter(labelled("data", data.chain(view.other_writes.clone())));
    if let Some(name) = &view.from {
        let fenced = if is_confirmed(&account.fence) {
            format!("{name} was fenced. {}", account.fence)
        } else {
            format!(
                "{name} did not confirm that it had stopped. {}",
                account.fence
            )
        };
        let now = match &view.returned {
            None if *name == view.to => None,
            None => Some(format!("{name} has not come back as a replica yet.")),
            Some(returned) => Some(format!("{name} {}.", returned.sentence)),
        };
        lines.extend(labelled("old primary", [fenced].into_iter().chain(now)));
    }
    lines.extend(labelled("set aside", view.set_aside.iter().cloned()));
    let candidates = account.considered.iter().zip(&view.considered);
    let candidates = candidates.map(|(one, named)| {
        let at = position(&one.position).filter(|_| one.position.history().is_some());
        let at = at.map(|at| format!(" (position {at})")).unwrap_or_default();
        format!("{} {}{at}", named.node, account.outcome_of(one))
    });
    lines.extend(labelled("candidates", candidates));
    // The lines on data say this already.
    let is_new = |evidence: &&Evidence| {
        !matches!(
            evidence,
            Evidence::Covered { .. } | Evidence::LeftBehind { .. }
        )
    };
    let evidence = account.evidence.iter().filter(is_new);
    lines.extend(labelled("evidence", evidence.map(ToString::to_string)));
    lines.extend(labelled("timeline", timeline(view).into_iter()));
    if !view.reviewed && (account.cause.is_failover() || view.record.is_open()) {
        let ack = format!(
            "When you have read this, run `tenure service review {}`.",
            view.service
        );
        lines.push(("next step", ack));
    }
    let lines = lines
        .iter()
        .map(|(label, text)| format!("  {label:LABEL_WIDTH$} {}", escape(text)));
    lines.collect::<Vec<_>>().join("\n")
}

/// A sentence that says how long the service took no writes. None for the first primary of a
/// service: there was no outage.
pub(super) fn outage(receipt: &Receipt) -> Option<String> {
    let confirmed = receipt.account.timeline.get(&Phase::Confirmed);
    match (&receipt.account.completeness, confirmed) {
        (Completeness::First, _) => None,
        (_, None) => Some("the new primary has not confirmed yet that it serves".to_owned()),
        (Completeness::Equal, Some(after)) => Some(format!("writes were paused for {after}")),
        (_, Some(after)) if is_planned(receipt) => Some(format!(
            "the new primary served {after} after the old one was asked to stop"
        )),
        (
            Completeness::Proven { .. }
            | Completeness::BestSurvivor { .. }
            | Completeness::Bounded { .. }
            | Completeness::Unknown
            | Completeness::Kept
            | Completeness::Stateless,
            Some(after),
        ) => Some(format!(
            "the new primary served {after} after the last sign of life of the old one"
        )),
    }
}

/// Whether the old primary is known to have stopped. A database whose agent is dead outlives its
/// lease.
fn is_confirmed(fence: &FenceProof) -> bool {
    match fence {
        FenceProof::Nobody | FenceProof::Confirmed | FenceProof::Exited => true,
        FenceProof::LeaseOver { .. } | FenceProof::LeaseRanOut | FenceProof::Operator => false,
    }
}

fn is_planned(receipt: &Receipt) -> bool {
    matches!(
        receipt.account.cause,
        tenure_core::records::Cause::Switchover
            | tenure_core::records::Cause::Drain
            | tenure_core::records::Cause::CaughtUp
    )
}

/// Puts the label before the first line only.
fn labelled(
    label: &'static str,
    lines: impl Iterator<Item = String>,
) -> impl Iterator<Item = (&'static str, String)> {
    lines
        .enumerate()
        .map(move |(at, line)| (if at == 0 { label } else { "" }, line))
}

/// One line for each step, with its time in milliseconds.
fn timeline(view: &ReceiptView) -> Vec<String> {
    let account = &view.record.account;
    if account.timeline.is_empty() {
        return vec!["not recorded".to_owned()];
    }
    let (old, new) = (view.from.as_deref().unwrap_or("the old primary"), &view.to);
    let start = match account.completeness {
        Completeness::First => "the primary is requested".to_owned(),
        Completeness::Equal => format!("{old} pauses its writes"),
        _ if is_planned(&view.record) => format!("{old} is asked to stop"),
        Completeness::Proven { .. }
        | Completeness::BestSurvivor { .. }
        | Completeness::Bounded { .. }
        | Completeness::Unknown
        | Completeness::Kept
        | Completeness::Stateless => format!("last sign of life from {old}"),
    };
    let step = |(phase, at): (&Phase, &Millis)| {
        let what = match phase {
            Phase::Detected => "Tenure decides to move the primary".to_owned(),
            Phase::Unblocked => "the failover is no longer blocked".to_owned(),
            Phase::Fenced if is_confirmed(&account.fence) => format!("{old} is fenced"),
            Phase::Fenced => format!("{old} counts as fenced"),
            Phase::Surveyed => "the candidates have reported their positions".to_owned(),
            Phase::Committed => format!("the servers have agreed on {new}"),
            Phase::Confirmed => format!("{new} serves as primary"),
        };
        (at.0, what)
    };
    let mut steps = vec![(0, start)];
    // A switchover counts from the pause of its writes, which comes after the decision.
    let is_shown =
        |(phase, _): &(&Phase, &Millis)| **phase != Phase::Detected || !is_planned(&view.record);
    steps.extend(account.timeline.iter().filter(is_shown).map(step));
    steps.sort_by_key(|(at, _)| *at);
    let width = steps.last().map_or(0, |(at, _)| at.to_string().len());
    let line = |(at, what)| format!("{at:>width$} ms  {what}");
    steps.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::BTreeSet, sync::Arc};
    use tenure_core::records::{
        Account, Cause, Considered, Evidence, FenceProof, Lifecycle, NodeRecord, PassedOver,
        Rejoin, Returned,
    };
    use tenure_core::state::{Record, State};
    use tenure_core::values::{
        Attributes, Epoch, Incarnation, Member, NodeId, NodeName, Note, Position, Revision,
        ServiceName, Timestamp,
    };

    fn note(text: &str) -> Note {
        Note::new(text).unwrap()
    }

    /// Three nodes, db-1 to db-3.
    fn nodes() -> State {
        let mut state = State::default();
        for id in 1..=3 {
            state.put(Record::Node(Arc::new(NodeRecord {
                id: NodeId(id),
                name: NodeName::new(&format!("db-{id}")).unwrap(),
                zone: None,
                labels: Attributes::default(),
                weight: 100,
                incarnation: Incarnation(1),
                lifecycle: Lifecycle::Active,
                reason: Note::default(),
                created: Revision(id),
                modified: Revision(id),
                replaced: None,
                proxies: None,
            })));
        }
        state
    }

    fn shown(receipt: &Receipt) -> String {
        block(&ReceiptView::new(&nodes(), receipt.clone()))
    }

    fn member(node: u64) -> Member {
        Member {
            node: NodeId(node),
            incarnation: Incarnation(1),
        }
    }

    fn considered(node: u64, offset: u64, passed_over: Option<PassedOver>) -> Considered {
        Considered {
            node: NodeId(node),
            position: Position::at(
                tenure_core::values::HistoryId::new("8f3a").expect("a short name"),
                offset,
            ),
            passed_over,
            restarted: false,
        }
    }

    /// A failover from db-1 to db-2.
    fn failover() -> Receipt {
        Receipt {
            service: ServiceName::new("redis-server").unwrap(),
            epoch: Epoch(5),
            from: Some(member(1)),
            to: member(2),
            account: Account {
                cause: Cause::NodeLost,
                fence: FenceProof::LeaseOver {
                    silent: Millis(1_010),
                },
                completeness: Completeness::Proven {
                    heard: BTreeSet::from([NodeId(2), NodeId(3)]),
                },
                evidence: vec![
                    Evidence::DoesNotAnswer {
                        replicas: vec!["db-2".parse().unwrap()],
                    },
                    Evidence::Answers {
                        replicas: vec!["db-3".parse().unwrap()],
                    },
                ],
                considered: vec![
                    considered(2, 1_234, None),
                    considered(3, 1_200, Some(PassedOver::Behind { by: 34 })),
                ],
                timeline: [
                    (Phase::Detected, Millis(1_004)),
                    (Phase::Fenced, Millis(1_010)),
                    (Phase::Surveyed, Millis(1_013)),
                    (Phase::Committed, Millis(1_016)),
                    (Phase::Confirmed, Millis(1_024)),
                ]
                .into(),
                old_primary: Position::Unknown,
            },
            stamp: Timestamp(951_782_399_999),
            reviewed: false,
            amended: false,
            set_aside: None,
            returned: None,
        }
    }

    #[test]
    fn a_failover_reads_as_a_few_lines() {
        let wanted = "\
redis-server failed over from db-1 to db-2 at 2000-02-28T23:59:59Z (epoch 5), because the primary's node stopped responding.
  data         No write that a replica had acknowledged was lost.
               Writes that had not reached a replica may be lost, and it is unknown how many.
  old primary  db-1 did not confirm that it had stopped. Its lease expired after 1 s without a sign of life.
               db-1 has not come back as a replica yet.
  candidates   db-2 was chosen (position 8f3a:1234)
               db-3 is behind by 34 in its replication position (position 8f3a:1200)
  evidence     db-2 could not reach the old primary
               db-3 could still reach the old primary
  timeline        0 ms  last sign of life from db-1
               1004 ms  Tenure decides to move the primary
               1010 ms  db-1 counts as fenced
               1013 ms  the candidates have reported their positions
               1016 ms  the servers have agreed on db-2
               1024 ms  db-2 serves as primary
  next step    When you have read this, run `tenure service review redis-server`.";
        assert_eq!(shown(&failover()), wanted);
        let outage = outage(&failover()).unwrap();
        let served = "the new primary served 1 s after the last sign of life of the old one";
        assert_eq!(outage, served);
    }

    #[test]
    fn text_from_a_node_cannot_move_the_cursor() {
        let mut receipt = failover();
        receipt.service = ServiceName::new("redis-server").unwrap();
        receipt.account.evidence = vec![Evidence::Stalled {
            node: "db-1".parse().unwrap(),
            stalled: Millis(9),
            note: note("\u{202e}evil"),
        }];
        assert!(shown(&receipt).contains("for 9 ms (\\u{202e}evil)"));
    }

    #[test]
    fn a_switchover_says_how_long_writes_were_paused() {
        let mut receipt = failover();
        receipt.account.cause = Cause::Switchover;
        receipt.account.fence = FenceProof::Confirmed;
        receipt.account.completeness = Completeness::Equal;
        receipt.account.timeline = [(Phase::Confirmed, Millis(14))].into();
        receipt.returned = Some(Returned {
            epoch: Epoch(5),
            rejoin: Rejoin::Identical,
            tail: note(""),
        });
        let text = shown(&receipt);
        assert!(
            text.contains("timeline      0 ms  db-1 pauses its writes\n"),
            "{text}"
        );
        assert!(text.contains("db-1 came back with the same data"));
        assert!(
            !text.contains("next step"),
            "a switchover needs no ack: {text}"
        );
        let paused = "writes were paused for 14 ms".to_owned();
        assert_eq!(outage(&receipt), Some(paused));
        receipt.account.timeline.clear();
        assert!(outage(&receipt).unwrap().contains("has not confirmed yet"));
        receipt.account.completeness = Completeness::First;
        assert_eq!(outage(&receipt), None);
    }
}
