//! What a recovery waits for by the leader's findings, and the operator's word that ends the wait.

use super::{RecoverArgs, plan};
use crate::{exit::CommandError, output};
use std::collections::BTreeSet;
use std::time::Duration;
use tenure_client::ops::Ops;
use tenure_core::failover::decision::Blocker;
use tenure_core::health::{Problem, RecoveryNeeds};
use tenure_core::recovery::STALL_MAX;
use tenure_core::state::{Command, State};
use tenure_core::values::grammar::listed;
use tenure_core::values::{Epoch, Era, NodeName, Revision, ServiceName};
use tokio::time::{Instant, sleep, timeout};

/// How long the agents get to answer a restored server, and a roll call to end.
pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(8);
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How long the findings must stay free of what is passing. A new era begins with none at all,
/// because the leader forgets what it has heard.
const CALM_FOR: Duration = Duration::from_millis(1_500);
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

/// What the leader's findings say about the recovery.
#[derive(Debug, Default)]
pub(super) struct Situation {
    pub needs: RecoveryNeeds,
    /// What each node says whose record has no signature.
    claims: Vec<String>,
    /// The findings that keep the recovery from ending.
    pub open: Vec<String>,
    /// Whether the restored server has not taken over yet.
    pub awaits_agents: bool,
    /// Whether one of them may end by itself.
    is_passing: bool,
}

impl Situation {
    /// Reads the findings, once those that end by themselves have had their time.
    pub(super) async fn settled(ops: &Ops) -> Result<Self, CommandError> {
        let (began, mut calm_since) = (Instant::now(), Instant::now());
        let mut limit = SETTLES_WITHIN;
        loop {
            let now = Self::read(ops).await;
            if !now.as_ref().is_ok_and(|now| !now.is_passing) {
                calm_since = Instant::now();
            }
            if now
                .as_ref()
                .is_ok_and(|now| !now.needs.led_elsewhere.is_empty())
            {
                limit = Duration::from_millis(STALL_MAX.0) + 2 * CALM_FOR;
            }
            if calm_since.elapsed() >= CALM_FOR || began.elapsed() >= limit {
                return now;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    pub(super) async fn read(ops: &Ops) -> Result<Self, CommandError> {
        let status = ops.status().await?;
        let mut now = Self {
            needs: RecoveryNeeds::in_era(Revision(status.revision).era()),
            ..Self::default()
        };
        for finding in &status.findings {
            let (problem, sentence) = (&finding.what.reason, &finding.what.sentence);
            if now.needs.note(&finding.subject.reason, problem) {
                now.open.push(format!("[{}] {sentence}", finding.runbook));
            }
            if let Problem::Blocked(blocker @ Blocker::RecordUnproven { .. }) = problem {
                now.claims
                    .push(format!("For {}: {blocker}", finding.subject));
            }
            now.awaits_agents |= matches!(problem, Problem::AwaitsAgents { .. });
            // Another cluster's servers may have been stopped a moment ago.
            now.is_passing |= matches!(
                problem,
                Problem::NoQuorum
                    | Problem::LedByOtherServers
                    | Problem::AwaitsAgents { .. }
                    | Problem::Blocked(Blocker::RollCall { .. })
            );
        }
        Ok(now)
    }

    /// The services whose primary is gone, or is unknown because the only nodes that knew are gone.
    pub(super) fn orphaned(&self, state: &State) -> Vec<ServiceName> {
        let is_orphaned = |service: &&ServiceName| {
            let Some(assignment) = state.assignment(service) else {
                return false;
            };
            match assignment.primary {
                Some(primary) => {
                    let node = state.nodes().get(&primary.node);
                    node.is_some_and(|node| self.needs.gone.contains(&node.name))
                }
                None => {
                    self.needs.era > Era(0) && assignment.epoch == Epoch(self.needs.era.floor())
                }
            }
        };
        state
            .services()
            .keys()
            .filter(is_orphaned)
            .cloned()
            .collect()
    }
}

/// The commands that carry the operator's word, and the sentences that ask for it.
#[derive(Default)]
pub(super) struct Word {
    pub commands: Vec<Command>,
    pub sentences: Vec<String>,
}

impl Word {
    pub(super) async fn needed(now: &Situation, state: &State, args: &RecoverArgs) -> Self {
        let needs = &now.needs;
        let mut gone = &args.gone_among(silent(state, &needs.awaited).await) - &needs.gone;
        // Otherwise the word would depose a primary of a cluster that needs no recovery.
        gone.retain(|node| {
            let is_awaited = now.awaits_agents || needs.awaited.contains(node);
            if !is_awaited {
                output::remark(&format!(
                    "{node} is not declared gone, because no recovery waits for it."
                ));
            }
            is_awaited
        });
        let mut sentences = plan::risks(&gone);
        for claim in &now.claims {
            sentences.push(format!(
                "{claim} By going on, you take its word. If that is false, the wrong data become the primary's."
            ));
        }
        if !needs.returned.is_empty() {
            sentences.push(format!(
                "The cluster takes back {}. By going on, you state that the former servers stay off. Data there that the \
                 primary lacks are saved to a file, and then replaced.",
                listed(&Vec::from_iter(&needs.returned))
            ));
        }
        for service in now.orphaned(state) {
            sentences.push(format!(
                "The primary of {service} is gone, so the surviving instance with the most data takes over. Writes that \
                 had reached only the missing machines are lost."
            ));
        }
        let next_era = needs.next_era(args.after_era.map(Era));
        sentences.extend(next_era.as_ref().map(|_| why_an_era_begins(needs)));
        Self {
            commands: needs
                .confirmation(gone)
                .into_iter()
                .chain(next_era)
                .collect(),
            sentences,
        }
    }
}

fn why_an_era_begins(needs: &RecoveryNeeds) -> String {
    if !needs.knowing.is_empty() {
        return format!(
            "The servers lack decisions that are known on {}. A new era begins, and each service gets the primary with \
             the latest epoch that its agents can prove. If another primary has taken writes meanwhile, those are saved to \
             a file, and then replaced. To keep the present data instead, see docs/runbook/server-data.md. Lost changes \
             to services, policies and rights do not come back.",
            listed(&Vec::from_iter(needs.knowing.keys()))
        );
    }
    if needs.strayed.is_empty() {
        return "A new era begins above the one that you have named.".to_owned();
    }
    format!(
        "A new era begins, in which these servers take {} from the other servers, which must stay off. Each \
         service keeps its primary. Data that the primary lacks are saved to a file, and then replaced.",
        listed(&Vec::from_iter(needs.strayed.keys()))
    )
}

/// Those of the nodes of which no instance accepts a connection. A node that the log has lost is
/// never among them, because nothing is known of its machine.
async fn silent(state: &State, nodes: &BTreeSet<NodeName>) -> BTreeSet<NodeName> {
    let mut silent = BTreeSet::new();
    for node in nodes
        .iter()
        .filter_map(|name| state.find_node(&name.into()))
    {
        let mut answers = false;
        for service in state.services_on(node.id) {
            if let Some(instance) = state.instance(service, node.id) {
                let connecting = tokio::net::TcpStream::connect(instance.endpoint.as_str());
                answers |= matches!(timeout(CONNECT_WITHIN, connecting).await, Ok(Ok(_)));
            }
        }
        silent.extend((!answers).then(|| node.name.clone()));
    }
    silent
}
