//! `explain`: what the leader does about a service, or why it does nothing.

use super::{Context, find_service};
use crate::{
    exit::{Exit, Failure},
    output::{escape, shape},
};
use clap::Args;
use tenure_core::{
    RecordKind, ServiceName,
    controller::{Explanation, Hold, HoldCode},
    decision::Activity,
};

/// The service to explain.
#[derive(Debug, Args)]
#[command(after_help = "\
The first line is the leader's decision; each line after it is one fact. Exit code 0 when all is well or a
change is in progress, 1 when the leader holds a change or no other instance could replace the primary.

Example:
  tenure explain redis-server")]
pub struct ExplainArgs {
    /// Name of the service
    service: ServiceName,
}

pub(super) async fn run(args: ExplainArgs, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let state = cluster
        .state(&[RecordKind::Service], std::slice::from_ref(&args.service))
        .await?;
    find_service(&state, &args.service)?;
    let (_, explained) = cluster.admin().explain(&args.service).await?;
    let shape = shape::Explanation::new(&args.service, &explained);
    context
        .out
        .show(&shape, || text(&args.service, &explained))?;
    Ok(exit(&explained))
}

fn exit(explained: &Explanation) -> Exit {
    match &explained.decision {
        Err(hold) if hold.kind() != HoldCode::Nothing => Exit::Warning,
        Ok(_) | Err(_) => Exit::Ok,
    }
}

fn text(service: &ServiceName, explained: &Explanation) -> String {
    let heading = format!("{service}: {}", wording(&explained.decision));
    let facts = explained.facts.iter().map(|fact| format!("  {fact}"));
    let lines = std::iter::once(heading).chain(facts);
    lines
        .map(|line| escape(&line))
        .collect::<Vec<_>>()
        .join("\n")
}

/// A decision as the second half of a sentence.
pub(super) fn wording(decision: &Result<Activity, Hold>) -> String {
    decision.as_ref().map_or_else(held, Activity::to_string)
}

/// A hold as the second half of a sentence. A primary that serves does not count as held.
pub(super) fn held(hold: &Hold) -> String {
    if matches!(hold.kind(), HoldCode::Nothing | HoldCode::Unguarded) {
        hold.to_string()
    } else {
        format!("held: {hold}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{Cause, Epoch, decision::Fact, wording::Unknown};

    fn explained(decision: Result<Activity, Hold>) -> (Exit, String) {
        let explained = Explanation {
            decision,
            facts: vec![
                Fact::Primary {
                    node: "db-1".parse().unwrap(),
                    epoch: Epoch(4),
                },
                Fact::Unknown(Unknown {
                    code: "new".into(),
                    sentence: "a\u{1b}".into(),
                }),
            ],
        };
        let service = ServiceName::new("redis-server").unwrap();
        (exit(&explained), text(&service, &explained))
    }

    #[test]
    fn the_decision_comes_before_the_facts() {
        let facts = "\n  db-1 is primary in epoch 4\n  a\\u{1b}";
        let hold = Hold::NoCandidate { excluded: vec![] };
        let table = [
            (
                Ok(Activity::Surveying {
                    cause: Cause::NodeLost,
                }),
                Exit::Ok,
                "redis-server: failover (node lost): asking the others for their positions",
            ),
            (
                Err(Hold::Serving),
                Exit::Ok,
                "redis-server: nothing to do: the primary is heard and serves",
            ),
            (
                Err(Hold::Unguarded {
                    hold: Box::new(hold.clone()),
                }),
                Exit::Warning,
                "redis-server: the primary serves, but no other instance could take over: \
                 no candidate: there is no other instance",
            ),
            (
                Err(hold),
                Exit::Warning,
                "redis-server: held: no candidate: there is no other instance",
            ),
        ];
        for (decision, exit, heading) in table {
            assert_eq!(explained(decision), (exit, format!("{heading}{facts}")));
        }
    }
}
