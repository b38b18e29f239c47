//! Restarts all instances of a database in turn, with at most one switchover.
//!
//! The replicas come first, because a replica may run with higher limits than its primary. The
//! primary then hands its role over. If a limit is to fall, it restarts in its role instead, and
//! the replicas once more after it.

use super::{End, LOOK_EVERY, Ops, Scoped, declined};
use crate::{Error, names};
use serde::Serialize;
use std::time::Duration;
use tenure_core::failover::decision::{Blocker, Fact, ReplicaState};
use tenure_core::health::{Problem, stopping};
use tenure_core::records::{Discard, Instance, NodeRef, RestartNeed, Scope, Subject};
use tenure_core::state::{RecordKind, State};
use tenure_core::values::grammar::listed;
use tenure_core::values::{Millis, NodeId, Note, Period, ServiceName};
use tokio::time::{Instant, sleep};

/// An agent reads its database's files every second, and the log has its report a moment later. If
/// that is late, the order of the restarts may be wrong, which the last check finds.
const FILES_REPORTED_WITHIN: Duration = Duration::from_millis(1_500);
/// How long a primary that restarts in its role is spared a failover. It may never start again.
const KEEPS_ROLE_FOR: Millis = Millis(30_000);

/// What a restart of a service has done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RestartView {
    /// The service.
    pub service: ServiceName,
    /// The nodes whose instances have restarted, in that order. One may be there twice.
    pub restarted: Vec<String>,
    /// The node that has the primary now.
    pub primary: String,
}

/// One restart of a service.
struct Restart<'a, F> {
    ops: &'a Ops,
    service: ServiceName,
    discard: Discard,
    /// How long one instance may take to return.
    within: Duration,
    progress: F,
    restarted: Vec<String>,
}

/// The instances of a service at one moment.
struct Instances {
    state: State,
    primary: Instance,
    replicas: Vec<Instance>,
}

impl Instances {
    fn all(&self) -> impl Iterator<Item = &Instance> {
        self.replicas.iter().chain([&self.primary])
    }

    fn name(&self, instance: &Instance) -> NodeRef {
        self.state.named(instance.node)
    }
}

impl Ops {
    /// Restarts every instance of a database, and waits for each for at most `within`. `discard` is
    /// what the primary may lose, and `progress` hears of each step.
    ///
    /// # Errors
    /// [`Error::Refused`] before the first restart if an instance would not start again, and after
    /// any instance that has not returned. Repeating the call is safe.
    pub async fn restart(
        &self,
        service: &str,
        discard: Discard,
        within: Duration,
        progress: impl FnMut(String),
    ) -> Result<RestartView, Error> {
        let mut restart = Restart {
            ops: self,
            service: names::service(service)?,
            discard,
            within,
            progress,
            restarted: Vec::new(),
        };
        sleep(FILES_REPORTED_WITHIN).await;
        restart.run().await?;
        let after = restart.instances().await?;
        Ok(RestartView {
            primary: after.name(&after.primary).to_string(),
            service: restart.service,
            restarted: restart.restarted,
        })
    }
}

impl<F: FnMut(String)> Restart<'_, F> {
    async fn run(&mut self) -> Result<(), Error> {
        let before = self.checked().await?;
        self.check_consent(&before).await?;
        for replica in &before.replicas {
            self.restart(replica.node).await?;
        }
        let now = self.checked().await?;
        let primary = &now.primary;
        if primary.report.facts.restart == Some(RestartNeed::PrimaryFirst) {
            self.restart_in_role(primary.node).await?;
            self.check_in_force(|instance| instance.node == primary.node)
                .await?;
        } else {
            self.hand_over(&now).await?;
        }
        for replica in self.instances().await?.replicas {
            if replica.report.facts.restart.is_some() {
                self.restart(replica.node).await?;
            }
        }
        self.check_in_force(|_| true).await
    }

    /// An instance that cannot run with its new settings may return with the former ones. The first
    /// report of its new run says so.
    async fn check_in_force(&self, is_meant: impl Fn(&Instance) -> bool) -> Result<(), Error> {
        let now = self.instances().await?;
        let is_pending = |one: &&Instance| is_meant(one) && one.report.facts.restart.is_some();
        let Some(instance) = now.all().find(is_pending) else {
            return Ok(());
        };
        let report = &instance.report;
        let why = report.facts.warning.as_ref().unwrap_or(&report.note);
        Err(self.stopped(&format!(
            "{} on {} still runs without its new settings ({why})",
            self.service,
            now.name(instance)
        )))
    }

    async fn instances(&self) -> Result<Instances, Error> {
        let (service, state) = (&self.service, self.ops.service_state(&self.service).await?);
        let node = state.assignment(service).and_then(|now| now.primary);
        let all = state.instances(service).map(|one| Instance::clone(one));
        let (mut primary, replicas): (Vec<_>, Vec<_>) =
            all.partition(|one| node.is_some_and(|primary| primary.node == one.node));
        let primary = primary.pop().ok_or_else(|| {
            declined(format!(
                "{service} has no primary. Run `tenure explain {service}`"
            ))
        })?;
        Ok(Instances {
            state,
            primary,
            replicas,
        })
    }

    /// The instances, if each of them works, and would start again.
    async fn checked(&self) -> Result<Instances, Error> {
        let (service, now) = (&self.service, self.instances().await?);
        let findings = self.ops.status().await?.plain_findings();
        let subject = Subject::from(service);
        let mut own = findings.iter().filter(|finding| finding.subject == subject);
        if let Some(finding) =
            own.find(|finding| matches!(finding.what, Problem::FenceFails { .. }))
        {
            return Err(self.stopped(finding.to_string().trim_end_matches('.')));
        }
        for instance in now.all() {
            let (node, report) = (now.name(instance), &instance.report);
            let why = match (report.facts.restart, report.facts.run) {
                _ if !report.facts.is_database => "is no database under an agent".to_owned(),
                (Some(RestartNeed::WouldFail), _) => {
                    let why = report.facts.warning.as_ref().unwrap_or(&report.note);
                    format!("would not start again ({why})")
                }
                (None, _) if !report.health.serves() => {
                    format!("does not serve. Run `tenure service show {service}`")
                }
                (_, None) => "does not report its restarts. Upgrade every machine, and run `tenure cluster finalize`"
                    .to_owned(),
                (_, Some(_)) => continue,
            };
            return Err(self.stopped(&format!("{service} on {node} {why}")));
        }
        Ok(now)
    }

    /// Without this, the replicas would restart before the leader refuses the last step.
    async fn check_consent(&self, now: &Instances) -> Result<(), Error> {
        let stays = now.primary.report.facts.restart == Some(RestartNeed::PrimaryFirst);
        if now.replicas.is_empty() && !stays {
            return Err(self.stopped("no replica could take over. Restart the database yourself"));
        }
        let admin = self.ops.client.admin();
        let (_, forecasts) = admin.what_if_lost(&now.primary.node.into()).await?;
        let own = forecasts
            .into_iter()
            .filter(|one| one.service == self.service);
        let policy = now
            .state
            .services()
            .get(&self.service)
            .map(|one| one.policy);
        let lost = own.flat_map(|forecast| forecast.facts).filter_map(|fact| {
            let Fact::LeftBehind { kind, what } = fact else {
                return None;
            };
            let is_accepted =
                self.discard.has(kind) || policy.is_some_and(|policy| policy.discards(kind));
            (!is_accepted && !(stays && kind.survives_restart())).then_some((kind, what))
        });
        let lost: tenure_core::records::LeftBehind = lost.collect();
        if lost.is_empty() {
            return Ok(());
        }
        let blocker = Blocker::WouldLose {
            service: self.service.clone(),
            lost,
            accepted: self.discard,
        };
        Err(self.stopped(blocker.to_string().trim_end_matches('.')))
    }

    async fn restart(&mut self, node: NodeId) -> Result<(), Error> {
        let now = self.checked().await?;
        let Some(instance) = now.all().find(|instance| instance.node == node) else {
            return Ok(());
        };
        let name = now.name(instance);
        (self.progress)(format!("Restarting {} on {name}.", self.service));
        let admin = self.ops.client.admin();
        admin.restart(&self.service, &name, self.discard).await?;
        self.await_return(&now, instance, true).await?;
        self.restarted.push(name.to_string());
        Ok(())
    }

    /// The pause keeps the role where it is.
    async fn restart_in_role(&mut self, primary: NodeId) -> Result<(), Error> {
        let (ops, scope) = (self.ops, Scoped::Service(self.service.clone()));
        let pauses = ops.state(&[RecordKind::Pause], &[]).await?;
        if pauses
            .pauses()
            .contains_key(&Scope::Service(self.service.clone()))
        {
            return self.restart(primary).await;
        }
        let end = End::After(Period(KEEPS_ROLE_FOR));
        let reason = Note::truncated("the primary restarts with a lower limit");
        ops.pause(&scope, end, reason, None).await?;
        let restarted = self.restart(primary).await;
        let _may_have_ended = ops.resume(&scope, None).await;
        restarted
    }

    async fn hand_over(&mut self, now: &Instances) -> Result<(), Error> {
        let (service, old) = (self.service.clone(), &now.primary);
        (self.progress)(format!("Moving the primary away from {}.", now.name(old)));
        let reason = Note::truncated("a restart of all instances");
        self.ops
            .switchover_discarding(&service, None, self.discard, reason)
            .await?;
        // A fence that is a restart has done the work already.
        if self.await_return(now, old, false).await? {
            self.restarted.push(now.name(old).to_string());
            return Ok(());
        }
        self.restart(old.node).await
    }

    /// Waits until an instance and all others that were in sync serve again. Returns whether the
    /// instance has restarted since `before`.
    async fn await_return(
        &self,
        before: &Instances,
        instance: &Instance,
        must_restart: bool,
    ) -> Result<bool, Error> {
        let (service, until) = (&self.service, Instant::now() + self.within);
        let were_in_sync = stopping::serving_nodes(&[], &before.state, service);
        loop {
            sleep(LOOK_EVERY).await;
            let now = self.instances().await?;
            let same = now.all().find(|one| one.node == instance.node);
            let report = &same.unwrap_or(instance).report;
            let has_restarted = report.facts.run != instance.report.facts.run;
            let in_sync = stopping::serving_nodes(&[], &now.state, service);
            let is_whole = were_in_sync.iter().all(|node| in_sync.contains(node));
            let serves = report.health.serves() && report.role.is_some();
            if serves
                && is_whole
                && (has_restarted || !must_restart)
                && self.is_counted(&were_in_sync).await?
            {
                return Ok(has_restarted);
            }
            if Instant::now() >= until {
                return Err(self.stopped(&format!(
                    "{service} on {} has not returned within {} ({}). Repair it, and run this command again",
                    now.name(instance),
                    Millis::from(self.within),
                    report.note
                )));
            }
        }
    }

    /// Whether the leader counts these nodes as in sync. The log still lists a restarted replica
    /// for a moment, and the next restart would then leave no proof for a failover.
    async fn is_counted(&self, nodes: &[NodeId]) -> Result<bool, Error> {
        let (_, explanation) = self.ops.client.admin().explain(&self.service).await?;
        let is_in_sync = |fact: &&Fact| matches!(fact, Fact::Replica(replica) if replica.state == ReplicaState::InSync);
        Ok(explanation.facts.iter().filter(is_in_sync).count() + 1 >= nodes.len())
    }

    fn stopped(&self, why: &str) -> Error {
        declined(match self.restarted.is_empty() {
            true => why.to_owned(),
            false => format!("{why}. So far, only {} restarted", listed(&self.restarted)),
        })
    }
}
