//! `receipts`: the latest changes of primary, and the evidence for each, one fact a line.

use super::{Context, instance::position};
use crate::{
    exit::{CommandError, Exit},
    output::escape,
};
use clap::Args;
use tenure_client::ops::ReceiptView;
use tenure_core::{Completeness, Epoch, Millis, Phase, Receipt, ServiceName};

/// Width of the label column.
const LABEL_WIDTH: usize = 13;

/// Which receipts to show.
#[derive(Debug, Args)]
#[command(after_help = "\
The newest receipt comes first. The times of a failover count from the last sign of life of the old primary.
The times of a switchover count from the pause of its writes. Both are in milliseconds.

Example:
  tenure receipts redis-server --limit 3
  tenure receipts redis-server --epoch 2")]
pub struct ReceiptsArgs {
    /// Name of the service [default: all]
    service: Option<ServiceName>,
    /// Show at most N receipts
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    /// Show the receipt of this epoch; wait for it, for at most --deadline
    #[arg(long, requires = "service", conflicts_with = "limit")]
    epoch: Option<u64>,
}

pub(super) async fn run(args: ReceiptsArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let all = match (&args.service, args.epoch) {
        (Some(service), Some(epoch)) => vec![ops.receipt(service, Epoch(epoch)).await?],
        (service, _) => ops.receipts(service.as_ref(), args.limit).await?,
    };
    context.out.show(&all, || match all.is_empty() {
        true => "no receipts: no agent has moved a primary (see `tenure history`)".to_owned(),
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
    let from = view
        .from
        .as_ref()
        .map_or("the first primary".to_owned(), |it| {
            format!("in place of {it}")
        });
    let heading = format!(
        "{service}, epoch {epoch}: {to}, {from}; {} ({at})",
        view.record.account.cause
    );
    format!("{}\n{}", escape(&heading), body(view))
}

/// The receipt without its heading.
pub(super) fn body(view: &ReceiptView) -> String {
    let account = &view.record.account;
    let heard = view
        .completeness
        .heard
        .as_ref()
        .map(|it| format!(": the most advanced of {} took over", it.join(", ")));
    let mut lines = vec![
        ("fence", account.fence.to_string()),
        (
            "data",
            format!("{}{}", account.completeness, heard.unwrap_or_default()),
        ),
    ];
    lines.extend(view.other_writes.clone().map(|it| ("", it)));
    lines.push(("timeline", timeline(&view.record)));
    let considered = account
        .considered
        .iter()
        .zip(&view.considered)
        .map(|(one, named)| {
            let at = position(&one.position).filter(|_| one.position.history().is_some());
            let at = at.map(|at| format!(" at {at}"));
            format!(
                "{}{}: {}",
                named.node,
                at.unwrap_or_default(),
                account.outcome_of(one)
            )
        });
    lines.extend(labelled("candidates", considered));
    lines.extend(labelled(
        "evidence",
        view.evidence.iter().map(ToString::to_string),
    ));
    if let Some(name) = &view.from {
        let text = match &view.returned {
            None => format!("{name} has not come back as a replica yet"),
            Some(returned) => format!("{name}: {}", returned.sentence),
        };
        lines.push(("old primary", text));
    }
    if account.cause.is_failover() || view.record.is_open() {
        let text = match view.acknowledged {
            true => "yes".to_owned(),
            false => format!("no; run `tenure service ack {}`", view.service),
        };
        lines.push(("acknowledged", text));
    }
    let lines = lines
        .iter()
        .map(|(label, text)| format!("  {label:LABEL_WIDTH$} {}", escape(text)));
    lines.collect::<Vec<_>>().join("\n")
}

/// A sentence that says how long the service took no writes. None for the first primary of a service: there
/// was no outage.
pub(super) fn outage(receipt: &Receipt) -> Option<String> {
    let confirmed = receipt.account.timeline.get(&Phase::Confirmed);
    match (&receipt.account.completeness, confirmed) {
        (Completeness::First, _) => None,
        (_, None) => Some("the new primary has not confirmed yet that it serves".to_owned()),
        (Completeness::Equal, Some(after)) => Some(format!("writes were paused for {after}")),
        (_, Some(after)) if is_planned(receipt) => Some(format!(
            "the new primary served {after} after the old one was told to stop"
        )),
        (
            Completeness::Proven { .. }
            | Completeness::Bounded { .. }
            | Completeness::Unknown
            | Completeness::Stateless,
            Some(after),
        ) => Some(format!(
            "the new primary served {after} after the last sign of life of the old one"
        )),
    }
}

fn is_planned(receipt: &Receipt) -> bool {
    matches!(
        receipt.account.cause,
        tenure_core::Cause::Switchover | tenure_core::Cause::Drain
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

fn timeline(receipt: &Receipt) -> String {
    let timeline = &receipt.account.timeline;
    if timeline.is_empty() {
        return "unknown".to_owned();
    }
    let since = match receipt.account.completeness {
        Completeness::First => "after the request",
        Completeness::Equal => "after writes were paused",
        _ if is_planned(receipt) => "after the old primary was told to stop",
        Completeness::Proven { .. }
        | Completeness::Bounded { .. }
        | Completeness::Unknown
        | Completeness::Stateless => "after the last sign of life",
    };
    let step = |(phase, at): (&Phase, &Millis)| format!("{phase} {at}");
    let steps: Vec<String> = timeline.iter().map(step).collect();
    format!("{}, {since}", steps.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::BTreeSet, sync::Arc};
    use tenure_core::{
        Account, Attributes, Cause, Considered, Epoch, FenceProof, Incarnation, Lifecycle, Member,
        NodeId, NodeName, NodeRecord, Note, Position, Record, Rejoin, Returned, Revision,
        ServiceName, State, Timestamp,
        decision::{Evidence, PassedOver},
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
                tenure_core::HistoryId::new("8f3a").expect("a short name"),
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
            acknowledged: false,
            amended: false,
            returned: None,
        }
    }

    #[test]
    fn a_failover_reads_as_a_few_lines() {
        let wanted = "\
redis-server, epoch 5: db-2, in place of db-1; node lost (2000-02-28T23:59:59Z)
  fence         its lease ran out (1010 ms silent)
  data          no write that replicas had confirmed was lost: the most advanced of db-2, db-3 took over
                writes that only the old primary had answered may be lost, and no bound is known
  timeline      detected 1004 ms, fenced 1010 ms, surveyed 1013 ms, committed 1016 ms, confirmed 1024 ms, after the last sign of life
  candidates    db-2 at 8f3a:1234: chosen
                db-3 at 8f3a:1200: 34 behind
  evidence      its instance does not answer db-2
                its instance answers db-3
  old primary   db-1 has not come back as a replica yet
  acknowledged  no; run `tenure service ack redis-server`";
        assert_eq!(shown(&failover()), wanted);
        let outage = outage(&failover()).unwrap();
        let served = "the new primary served 1024 ms after the last sign of life of the old one";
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
        assert!(text.contains("timeline      confirmed 14 ms, after writes were paused"));
        assert!(text.contains("old primary   db-1: identical"));
        assert!(
            !text.contains("acknowledged  "),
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
