//! An operator's decisions. Each function reads the records that its command must name, and sends
//! the command.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{
    FindingView, LOOK_EVERY, MovedView, Ops, ReceiptView,
    differences::{ValueChange, value_changes},
    find_node, find_service, node_name, not_found,
    values::{self, Pair},
};
use crate::{Error, FailoverOptions, MovedPrimary, ReseedOptions, names};
use serde::Serialize;
use tenure_core::failover::decision::{Blocker, Fact};
use tenure_core::health::{Problem, adoption};
use tenure_core::records::{Discard, Health, Mode, NodeRef, Policy, Scope, Subject};
use tenure_core::state::topology::{PlanBlocker, PlanStep};
use tenure_core::state::topology::{Topology, TopologyPlan};
use tenure_core::state::{Command, Created, Done, RecordKind, State};
use tenure_core::values::limits::{
    BATCH_COMMANDS_MAX, INSTANCES_MAX, NODES_MAX, RECEIPTS_PER_SERVICE_MAX, SERVICES_MAX,
};
use tenure_core::values::{
    Epoch, NodeId, Note, Period, Revision, ServiceName, Timestamp, Worded, grammar,
};
use tokio::time::{Instant, sleep};

/// A command that was carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DoneView {
    /// What was done, in words.
    pub what: String,
    /// False if the wanted state held already.
    pub changed: bool,
    pub revision: Revision,
    /// The id of the node that the command added.
    pub node: Option<NodeId>,
    /// The epoch that the command began.
    pub epoch: Option<Epoch>,
}

impl DoneView {
    /// The answer if the wanted state has held since `revision`.
    pub fn unchanged(what: impl ToString, revision: Revision) -> Self {
        Self {
            what: what.to_string(),
            changed: false,
            revision,
            node: None,
            epoch: None,
        }
    }

    /// The answer of the cluster, with `what` in words.
    pub fn new(what: impl ToString, done: Done) -> Self {
        let mut view = Self {
            what: what.to_string(),
            changed: true,
            revision: done.revision,
            node: None,
            epoch: None,
        };
        match done.created {
            Some(Created::Node(id)) => view.node = Some(id),
            Some(Created::Epoch(epoch)) => view.epoch = Some(epoch),
            Some(Created::Client(_)) | None => {}
        }
        view
    }
}

/// A service that has its first primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct StartView {
    /// False if the service had a primary already.
    pub changed: bool,
    pub service: ServiceName,
    pub primary: String,
    pub epoch: Epoch,
    /// What the service still lacked at the deadline. Empty once the primary serves, and a failover
    /// would work.
    pub pending: Vec<FindingView>,
}

/// Reviewed failovers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReviewView {
    pub what: String,
    pub changed: bool,
    /// Empty when no failover was open.
    pub epochs: Vec<Epoch>,
    /// The revision of the change; null when nothing changed.
    pub revision: Option<Revision>,
}

/// The steps that bring the cluster to a topology.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanView {
    /// The changes, in order.
    pub steps: Vec<Worded<PlanStep>>,
    /// For each step, the values that it changes in an existing node, service or instance.
    pub changes: Vec<Vec<ValueChange>>,
    /// The differences that remain, each with its reason.
    pub blockers: Vec<Worded<PlanBlocker>>,
    /// Whether the steps were carried out.
    pub applied: bool,
    /// The same as `applied`, under the name that every other change uses.
    pub changed: bool,
    /// The revision after the steps; null when they were not carried out.
    pub revision: Option<Revision>,
    #[serde(skip)]
    plan: TopologyPlan,
}

/// What [`Ops::start`] does if the chosen instance has no writes while another instance has some.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum DataLoss {
    /// The leader refuses to make it primary.
    Refuse,
    /// It becomes primary, and the writes that only other instances have are lost.
    Accept,
}

/// What [`Ops::plan`] does with the nodes, services and instances that the topology does not list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum Unlisted {
    Keep,
    Remove,
}

/// A scope, as it was found in the cluster's records.
struct PauseTarget {
    revision: Revision,
    scope: Scope,
    /// The scope by its name.
    subject: Subject,
    pause: Option<std::sync::Arc<tenure_core::records::Pause>>,
}

/// What a pause covers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum Scoped {
    Cluster,
    Service(ServiceName),
    Node(NodeRef),
}

/// When a pause or a pin ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum End {
    /// When an operator removes it.
    Never,
    After(Period),
    At(Timestamp),
}

impl Scoped {
    /// The one scope that these parameters name.
    ///
    /// # Errors
    /// [`Error::Invalid`] when they name none, or several.
    pub fn of(
        service: Option<ServiceName>,
        node: Option<NodeRef>,
        cluster: bool,
    ) -> Result<Self, Error> {
        match (service, node, cluster) {
            (Some(service), None, false) => Ok(Self::Service(service)),
            (None, Some(node), false) => Ok(Self::Node(node)),
            (None, None, true) => Ok(Self::Cluster),
            _ => Err(Error::Invalid(
                "specify exactly one of a service, a node, or the whole cluster".to_owned(),
            )),
        }
    }
}

impl End {
    /// The end that these parameters name.
    ///
    /// # Errors
    /// [`Error::Invalid`] when both are given.
    pub fn of(after: Option<Period>, at: Option<Timestamp>) -> Result<Self, Error> {
        match (after, at) {
            (None, None) => Ok(Self::Never),
            (Some(period), None) => Ok(Self::After(period)),
            (None, Some(end)) => Ok(Self::At(end)),
            (Some(_), Some(_)) => Err(Error::Invalid(
                "specify either a duration (`for`) or an end time (`until`), but not both"
                    .to_owned(),
            )),
        }
    }

    /// Finds a mistyped end without asking a server.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the end is not in the future by this machine's wall clock.
    pub fn check(self) -> Result<Self, Error> {
        let now =
            tenure_core::values::Millis::from(std::time::UNIX_EPOCH.elapsed().unwrap_or_default());
        self.timestamp(Timestamp(now.0)).map(|_| self)
    }

    /// The end, if it is `now` by the wall clock. None means no end.
    fn timestamp(self, now: Timestamp) -> Result<Option<Timestamp>, Error> {
        let end = match self {
            Self::Never => return Ok(None),
            Self::After(Period(length)) => Timestamp(now.0.saturating_add(length.0)),
            Self::At(end) => end,
        };
        if end <= now {
            return Err(Error::Invalid(format!(
                "the end time {end} is in the past. It is now {now}"
            )));
        }
        Ok(Some(end))
    }
}

/// Whose data a reseed would keep, and whose it would give up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ReseedPlan {
    pub kept: InstanceData,
    pub given_up: Vec<InstanceData>,
}

/// How much data an instance has. Offsets are comparable only within one history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct InstanceData {
    pub node: String,
    /// Null if the instance has no data, or has not told its position.
    pub history: Option<tenure_core::values::HistoryId>,
    /// In the store's unit: bytes or transactions.
    pub offset: Option<u64>,
    /// The latest of Tenure's test writes in its data. Unlike offsets, these stay comparable after
    /// a restart. Null if it has none, or has not told.
    pub test_write: Option<tenure_core::records::TestWrite>,
}

/// Where a function takes `expected`, the cluster rejects the change unless the record is still at
/// that revision. With None, the function reads the current one. After [`Error::OutcomeUnknown`],
/// look before you repeat a change.
impl Ops {
    /// Sends a command. `what` says in words what it does.
    pub async fn execute(&self, what: impl ToString, command: Command) -> Result<DoneView, Error> {
        let what = what.to_string();
        Ok(DoneView::new(
            what,
            self.client.admin().execute(command).await?,
        ))
    }

    /// Removes the instance of a service on `node`. [`Error::Invalid`] if the mode is `strict` and
    /// the other replicas are too few to acknowledge a write.
    pub async fn remove_instance(
        &self,
        service: &str,
        node: NodeId,
        expected: Revision,
    ) -> Result<DoneView, Error> {
        let service = names::service(service)?;
        let state = self.service_state(&service).await?;
        let name = state.named(node);
        if let Policy::Primary(policy) = find_service(&state, &service)?.policy
            && let Some(assignment) = state.assignment(&service)
            && assignment.depends_on(node, policy.mode)
        {
            return Err(Error::Invalid(format!(
                "{service} would take no writes without {name}, because its mode is {} and too few other replicas \
                 are left. First add another instance, or run `tenure service set {service} mode={}`",
                policy.mode,
                Mode::Synchronous {
                    acks: policy.mode.acks()
                }
            )));
        }
        let what = format!("Removed {service} from {name}.");
        let command = Command::RemoveInstance {
            service,
            node: node.into(),
            expected,
        };
        self.execute(what, command).await
    }

    /// Makes the instance on `node` the first primary of a service. Waits for that instance to run,
    /// and then until a failover would work, for at most the client's `change_deadline`. `waiting`
    /// hears what is still missing. Repeating the call is safe: it changes nothing once the service
    /// has a primary, on whichever node.
    pub async fn start(
        &self,
        service: &str,
        node: &NodeRef,
        loss: DataLoss,
        mut waiting: impl FnMut(String),
    ) -> Result<StartView, Error> {
        let service = &names::service(service)?;
        let until = Instant::now() + self.client.shared().options.change_deadline;
        let mut changed = false;
        loop {
            let assignment = self.assignment(service).await?;
            let Some(primary) = assignment.primary else {
                changed = true;
                let given_up = match loss {
                    DataLoss::Accept => self.with_foreign_data(service, node).await?,
                    DataLoss::Refuse => Vec::new(),
                };
                let options = FailoverOptions {
                    to: Some(node.clone()),
                    accept_loss: loss == DataLoss::Accept,
                    ..FailoverOptions::default()
                };
                match self.client.admin().failover(service, options).await {
                    Ok(_) => self.rebuild_all(service, node, &given_up).await?,
                    Err(why) if is_too_early(&why) && Instant::now() < until => {
                        waiting(awaited_before_start(&why, service, node));
                    }
                    // Another caller has started the service at the same time.
                    Err(_) if self.assignment(service).await?.primary.is_some() => {}
                    Err(why) => return Err(why),
                }
                sleep(LOOK_EVERY).await;
                continue;
            };
            let mut pending = self.pending_findings(service, primary.node_id).await?;
            let awaited = pending
                .iter()
                .find(|finding| !needs_operator(&finding.what.reason));
            match awaited {
                Some(finding) if Instant::now() < until => {
                    waiting(awaited_after_start(&finding.what.reason));
                }
                Some(_) | None => {
                    // With many tables the first comparison takes longer, and failover works.
                    pending.retain(|finding| {
                        !matches!(finding.what.reason, Problem::DataUnknown { .. })
                    });
                    return Ok(StartView {
                        service: service.clone(),
                        primary: primary.node,
                        epoch: assignment.epoch,
                        pending,
                        changed,
                    });
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// The instances whose data a start on `first` gives up.
    async fn with_foreign_data(
        &self,
        service: &ServiceName,
        first: &NodeRef,
    ) -> Result<Vec<NodeId>, Error> {
        let state = self.service_state(service).await?;
        let first = state.find_node(first).into_iter();
        let foreign =
            first.flat_map(|first| adoption::with_foreign_data(&state, service, first.id));
        Ok(foreign.collect())
    }

    /// No agent overwrites foreign data without an order for its own instance. One that cannot take
    /// the order keeps its data, and the findings of the start say so.
    async fn rebuild_all(
        &self,
        service: &ServiceName,
        from: &NodeRef,
        replicas: &[NodeId],
    ) -> Result<(), Error> {
        for replica in replicas {
            let options = ReseedOptions {
                only: Some((*replica).into()),
                ..ReseedOptions::default()
            };
            if let Err(why) = self.client.admin().reseed(service, from, options).await
                && why.blocked().is_none()
            {
                return Err(why);
            }
        }
        Ok(())
    }

    /// The findings that would keep a service from failing over.
    async fn pending_findings(
        &self,
        service: &ServiceName,
        primary: NodeId,
    ) -> Result<Vec<FindingView>, Error> {
        let mut findings = self.status().await?.findings;
        findings.retain(|finding| prevents_failover(finding, service));
        // An operator reports the health of a primary that will never have an agent.
        let state = self.service_state(service).await?;
        let instance = state.instance(service, primary);
        if instance.is_some_and(|instance| instance.report.health != Health::Unknown) {
            findings.retain(|finding| !matches!(finding.what.reason, Problem::Unwatched { .. }));
        }
        Ok(findings)
    }

    /// Moves a working primary, as [`Admin::switchover`](crate::Admin::switchover) does.
    pub async fn switchover(
        &self,
        service: &str,
        to: Option<NodeRef>,
        reason: Note,
    ) -> Result<MovedView, Error> {
        self.switchover_discarding(service, to, Discard::default(), reason)
            .await
    }

    /// As [`Ops::switchover`], with consent to lose these things, which no move can carry.
    pub async fn switchover_discarding(
        &self,
        service: &str,
        to: Option<NodeRef>,
        discard: Discard,
        reason: Note,
    ) -> Result<MovedView, Error> {
        let service = &names::service(service)?;
        let state = self.node_records(Some(service)).await?;
        if let Some(node) = &to
            && let Some(unmoved) = self.unmoved(service, find_node(&state, node)?.id).await
        {
            return Ok(unmoved);
        }
        let admin = self.client.admin();
        let result = admin
            .switchover_discarding(service, to, discard, reason)
            .await;
        moved_view(&state, service, result)
    }

    /// The answer to a switchover if its target serves as the primary already.
    async fn unmoved(&self, service: &ServiceName, to: NodeId) -> Option<MovedView> {
        let reply = self
            .primary(service)
            .await
            .ok()
            .filter(|reply| reply.serving);
        let now = reply?.answer;
        let primary = now.primary.filter(|primary| primary.node_id == to)?;
        Some(MovedView {
            changed: false,
            service: service.clone(),
            primary: primary.node,
            primary_id: to,
            epoch: now.epoch,
            receipt: None,
        })
    }

    /// Replaces a failed primary, as [`Admin::failover`](crate::Admin::failover) does.
    /// [`Error::Invalid`] when the service never had one: [`Ops::start`] names the first.
    pub async fn failover(
        &self,
        service: &str,
        options: FailoverOptions,
    ) -> Result<MovedView, Error> {
        let service = &names::service(service)?;
        // After a restore the servers name no primary until the roll call has ended.
        let assignment = self.assignment(service).await?;
        if assignment.primary.is_none() && assignment.epoch == Epoch(0) && !options.fenced {
            return Err(Error::Invalid(format!(
                "{service} has no primary to replace. To choose its first primary, run \
         `tenure service start {service} --on NODE`"
            )));
        }
        let state = self.node_records(Some(service)).await?;
        if let Some(node) = &options.to {
            find_node(&state, node)?;
        }
        let result = self.client.admin().failover(service, options).await;
        moved_view(&state, service, result)
    }

    /// Keeps the data of one instance and gives up others, as
    /// [`Admin::reseed`](crate::Admin::reseed) does.
    pub async fn reseed(
        &self,
        service: &str,
        from: &NodeRef,
        options: ReseedOptions,
    ) -> Result<MovedView, Error> {
        let service = &names::service(service)?;
        let state = self.node_records(Some(service)).await?;
        for node in options.only.iter().chain([from]) {
            find_node(&state, node)?;
        }
        let result = self.client.admin().reseed(service, from, options).await;
        moved_view(&state, service, result)
    }

    /// Says which data [`Ops::reseed`] would give up, by the latest heartbeats. It changes nothing.
    /// [`Error::Invalid`] if a node has no instance of the service.
    pub async fn plan_reseed(
        &self,
        service: &str,
        from: &NodeRef,
        only: Option<&NodeRef>,
    ) -> Result<ReseedPlan, Error> {
        let service = &names::service(service)?;
        let (_, explanation) = self.client.admin().explain(service).await?;
        let state = self.service_state(service).await?;
        let data_of = |wanted: &NodeRef| {
            let node = find_node(&state, wanted)?;
            let instance = state.instance(service, node.id).ok_or_else(|| {
                Error::Invalid(format!("{} has no instance of {service}", node.name))
            })?;
            // The log has only an old test write, so these come from the leader's memory.
            let reported = explanation.facts.iter().find_map(|fact| {
                let Fact::Instance {
                    node: name,
                    offset,
                    test_write,
                    ..
                } = fact
                else {
                    return None;
                };
                (*name == node.name).then_some((*offset, *test_write))
            });
            let (offset, test_write) = reported.unwrap_or_default();
            Ok(InstanceData {
                node: node.name.to_string(),
                history: instance.report.position.history().cloned(),
                offset,
                test_write,
            })
        };
        let kept: InstanceData = data_of(from)?;
        let others = match only {
            Some(replica) => vec![replica.clone()],
            None => state
                .instances(service)
                .map(|instance| NodeRef::Id(instance.node))
                .collect(),
        };
        let mut given_up = others
            .iter()
            .map(data_of)
            .collect::<Result<Vec<_>, Error>>()?;
        given_up.retain(|data| data.node != kept.node);
        Ok(ReseedPlan { kept, given_up })
    }

    /// Marks the failovers of a service as reviewed, up to an epoch or all. Repeating the call is
    /// safe.
    pub async fn review(&self, service: &str, up_to: Option<Epoch>) -> Result<ReviewView, Error> {
        let service = &names::service(service)?;
        let receipts = self
            .receipts(Some(service), RECEIPTS_PER_SERVICE_MAX as u32)
            .await?;
        let mut epochs = Vec::new();
        for receipt in receipts.iter().rev() {
            if receipt.record.is_open() && up_to.is_none_or(|last| receipt.epoch <= last) {
                epochs.push(receipt.epoch);
            }
        }
        if epochs.is_empty() {
            let what = format!("{service} has no failover to review.");
            return Ok(ReviewView {
                what,
                changed: false,
                epochs,
                revision: None,
            });
        }
        let what = format!(
            "Marked the {} of {service} as reviewed ({} {}).",
            grammar::agreeing(epochs.len(), "failover", "failovers"),
            grammar::agreeing(epochs.len(), "epoch", "epochs"),
            grammar::listed(&epochs)
        );
        let commands = epochs.iter().map(|epoch| Command::Review {
            service: service.clone(),
            epoch: *epoch,
        });
        let done = self
            .execute(what, Command::Batch(commands.collect()))
            .await?;
        Ok(ReviewView {
            what: done.what,
            changed: true,
            epochs,
            revision: Some(done.revision),
        })
    }

    /// The end of a pause or a pin by the leader's wall clock, because this machine's may be wrong.
    /// None means no end.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the end is not in the future. A retry is safe.
    pub async fn end_time(&self, end: End) -> Result<Option<Timestamp>, Error> {
        if matches!(end, End::Never) {
            return Ok(None);
        }
        let admin = self.client.admin();
        let leader = admin
            .status(crate::Consistency::Linearizable)
            .await?
            .header
            .server;
        end.timestamp(admin.raft_status(crate::Target::Id(leader)).await?.clock)
    }

    /// Pauses automatic failover and repair. The new pause replaces an old one of the same scope,
    /// unless that lasts longer and has another reason. With `expected` it replaces any.
    pub async fn pause(
        &self,
        of: &Scoped,
        end: End,
        reason: Note,
        expected: Option<Revision>,
    ) -> Result<DoneView, Error> {
        let until = self.end_time(end).await?;
        let target = self.pause_target(of).await?;
        let (subject, ends) = (&target.subject, grammar::until(until));
        let mut what = format!("Automatic failover and repair are paused for {subject} {ends}.");
        if let Some(old) = target.pause.as_ref().filter(|_| expected.is_none())
            && (old.until, &old.reason) == (until, &reason)
        {
            return Ok(DoneView::unchanged(
                format!("Nothing changed. {what}"),
                old.modified,
            ));
        }
        if let Some(old) = target.pause.as_ref().filter(|old| old.reason != reason) {
            let old_one = format!("{} (\"{}\")", grammar::until(old.until), old.reason);
            let is_longer = until.is_some_and(|until| old.until.is_none_or(|old| old > until));
            if is_longer && expected.is_none() {
                let what = format!(
                    "Automatic failover and repair are paused for {subject} already, {old_one}. That pause lasts \
                     longer, so it stays. To shorten it, run `tenure resume` first."
                );
                return Ok(DoneView::unchanged(what, old.modified));
            }
            what += &format!(" This replaces the pause {old_one}.");
        }
        let command = Command::SetPause {
            scope: target.scope,
            expected: expected.or(target.pause.map(|pause| pause.modified)),
            until,
            reason,
        };
        self.execute(what, command).await
    }

    /// Ends a pause.
    pub async fn resume(&self, of: &Scoped, expected: Option<Revision>) -> Result<DoneView, Error> {
        let target = self.pause_target(of).await?;
        let subject = target.subject;
        let Some(pause) = target.pause else {
            let what = format!(
                "{subject} has no pause of its own. `tenure cluster show` lists all pauses"
            );
            return match expected {
                Some(_) => Err(not_found(what)),
                None => Ok(DoneView::unchanged(
                    format!("Nothing changed, because {what}."),
                    target.revision,
                )),
            };
        };
        let command = Command::RemovePause {
            scope: target.scope,
            expected: expected.unwrap_or(pause.modified),
        };
        let what = format!("The pause of automatic failover and repair for {subject} has ended.");
        self.execute(what, command).await
    }

    async fn pause_target(&self, of: &Scoped) -> Result<PauseTarget, Error> {
        let state = self
            .state(
                &[RecordKind::Node, RecordKind::Service, RecordKind::Pause],
                &[],
            )
            .await?;
        let scope = match of {
            Scoped::Cluster => Scope::Cluster,
            Scoped::Service(name) => Scope::Service(find_service(&state, name)?.name.clone()),
            Scoped::Node(node) => Scope::Node(find_node(&state, node)?.id),
        };
        Ok(PauseTarget {
            subject: Subject::of_scope(&state, &scope),
            revision: state.revision(),
            pause: state.pauses().get(&scope).cloned(),
            scope,
        })
    }

    /// Changes keys of a service's policy.
    pub async fn set_policy(
        &self,
        name: &str,
        given: &[Pair],
        expected: Option<Revision>,
    ) -> Result<DoneView, Error> {
        let name = &names::service(name)?;
        let state = self.service_state(name).await?;
        let service = find_service(&state, name)?;
        let policy = values::changed_policy(service.policy, given)?;
        let expected = expected.unwrap_or(service.modified);
        if (policy, expected) == (service.policy, service.modified) {
            let what = format!("Nothing changed. The policy of {name} has these values already.");
            return Ok(DoneView::unchanged(what, expected));
        }
        let command = Command::UpdateService {
            name: name.clone(),
            expected,
            policy,
        };
        self.execute(format!("Changed the policy of {name}."), command)
            .await
    }

    /// Changes keys of [`Ops::cluster`]'s settings and automation, all of them or none.
    pub async fn set_cluster(
        &self,
        given: &[Pair],
        expected: Option<Revision>,
    ) -> Result<DoneView, Error> {
        let current = self.cluster().await?;
        let of_settings = values::pairs(&current.settings);
        let known = [values::pairs(&current.automation), of_settings.clone()].concat();
        values::check_keys(given, &known, "the cluster")?;
        let is_setting = |(key, _): &Pair| of_settings.iter().any(|(known, _)| known == key);
        let (settings, automation): (Vec<Pair>, Vec<Pair>) =
            given.iter().cloned().partition(is_setting);
        if expected.is_some()
            && let Some((settings_key, _)) = settings.first()
            && let Some((automation_key, _)) = automation.first()
        {
            return Err(Error::Invalid(format!(
                "{settings_key} and {automation_key} are stored with separate revisions, so one expected revision \
         cannot cover both. Change them one at a time"
            )));
        }
        let mut commands = Vec::new();
        let is_stale = |modified| expected.is_some_and(|expected| expected != modified);
        let wanted = values::assign(current.settings.clone(), &settings, "the cluster")?;
        let differs = values::pairs(&wanted) != of_settings;
        if !settings.is_empty() && (differs || is_stale(wanted.modified)) {
            commands.push(Command::SetSettings {
                expected: expected.unwrap_or(wanted.modified),
                history_max: wanted.history_max,
                clients_max: wanted.clients_max,
            });
        }
        let latest = wanted.modified.max(current.automation.modified);
        let wanted = values::assign(current.automation, &automation, "the cluster")?;
        let differs = values::pairs(&wanted) != values::pairs(&current.automation);
        if !automation.is_empty() && (differs || is_stale(wanted.modified)) {
            wanted
                .validate()
                .map_err(|why| Error::Invalid(why.to_string()))?;
            commands.push(Command::SetAutomation {
                expected: expected.unwrap_or(wanted.modified),
                automation: wanted,
            });
        }
        if commands.is_empty() {
            let what = "Nothing changed. The cluster has these settings already.";
            return Ok(DoneView::unchanged(what, latest));
        }
        self.execute(
            "Changed the settings of the cluster.",
            Command::Batch(commands),
        )
        .await
    }

    /// The steps that bring the cluster to a topology. This changes nothing.
    pub async fn plan(&self, topology: &Topology, unlisted: Unlisted) -> Result<PlanView, Error> {
        let remove = unlisted == Unlisted::Remove;
        let plan = self.client.admin().plan(topology, remove).await?;
        let steps = plan.steps.iter().map(|step| Worded::new(step.what.clone()));
        let kinds = [RecordKind::Node, RecordKind::Service, RecordKind::Instance];
        let state = self.state(&kinds, &[]).await?;
        check_size(&state, topology, &plan)?;
        let changes = plan
            .steps
            .iter()
            .map(|step| value_changes(&state, &step.command));
        Ok(PlanView {
            changes: changes.collect(),
            steps: steps.collect(),
            blockers: plan.blockers.iter().cloned().map(Worded::new).collect(),
            applied: false,
            changed: false,
            revision: None,
            plan,
        })
    }

    /// Carries out a plan. Up to 4,096 steps are one change. After an error, earlier changes stay
    /// in effect, and `view.revision` is that of the last one. A new plan shows what is left.
    pub async fn apply(&self, view: &mut PlanView) -> Result<(), Error> {
        for steps in view.plan.steps.chunks(BATCH_COMMANDS_MAX) {
            let batch = Command::Batch(steps.iter().map(|step| step.command.clone()).collect());
            view.revision = Some(self.client.admin().execute(batch).await?.revision);
        }
        view.applied = view.revision.is_some();
        view.changed = view.applied;
        Ok(())
    }
}

/// Refuses an empty topology, which a failed generator leaves, and one over a limit. A long plan is
/// carried out in parts, so the cluster's own check would come after the first of them.
fn check_size(state: &State, topology: &Topology, plan: &TopologyPlan) -> Result<(), Error> {
    let has_any =
        !state.services().is_empty() || state.nodes().values().any(|node| node.is_present());
    if topology.nodes.is_empty() && topology.services.is_empty() && has_any {
        let why = "the topology has no node and no service. Check what wrote the file, or begin with `tenure cluster export`";
        return Err(Error::Invalid(why.to_owned()));
    }
    let added = |is_addition: fn(&Command) -> bool| {
        let steps = plan.steps.iter();
        steps.filter(|step| is_addition(&step.command)).count()
    };
    let nodes = added(|command| matches!(command, Command::AddNode { .. }));
    let services = added(|command| matches!(command, Command::AddService { .. }));
    let instances = added(|command| matches!(command, Command::AddInstance { .. }));
    for (what, count, most) in [
        ("nodes", state.nodes().len() + nodes, NODES_MAX),
        ("services", state.services().len() + services, SERVICES_MAX),
        (
            "instances",
            state.instance_count() + instances,
            INSTANCES_MAX,
        ),
    ] {
        if count > most {
            return Err(Error::Invalid(format!(
                "with this topology the cluster would have {count} {what}, but the limit is {most}. Remove some first, \
                 or use a second cluster"
            )));
        }
    }
    Ok(())
}

/// Whether the first primary was refused only because its agent or the leader is not there yet.
fn is_too_early(why: &Error) -> bool {
    let is_early = |blocker: &Blocker| {
        matches!(
            blocker,
            Blocker::NoSuchNode { .. }
                | Blocker::NoInstance { .. }
                | Blocker::NotRunning { .. }
                | Blocker::FirstUnheard { .. }
                | Blocker::FirstHasNonMembers { .. }
                | Blocker::FirstIsUnhealthy {
                    health: Health::Starting,
                    ..
                }
                | Blocker::Busy { .. }
                | Blocker::Overtaken
                | Blocker::NoQuorum
                | Blocker::NotLeading
        )
    };
    let blocker = why.blocked().and_then(|blocked| blocked.blocker);
    why.is_retryable() || blocker.is_some_and(is_early)
}

/// Only an operator ends a pause, adds a spare replica, or checks replaced data. Waiting would not
/// help.
fn needs_operator(problem: &Problem) -> bool {
    matches!(
        problem,
        Problem::Paused { .. }
            | Problem::Unguarded(Blocker::TooFewLeft { .. })
            | Problem::DataReplaced { .. }
            | Problem::DataSetAside { .. }
    )
}

fn prevents_failover(finding: &FindingView, service: &ServiceName) -> bool {
    let what = &finding.what.reason;
    let subject = &finding.subject.reason;
    let is_own = *subject == service.into()
        && !matches!(
            what,
            Problem::InstanceWarns { .. }
                | Problem::WouldLose { .. }
                | Problem::ArchiveGap { .. }
                | Problem::FenceFails { .. }
                | Problem::FailedOver { .. }
                | Problem::WritesLost { .. }
                | Problem::ObjectiveMissed { .. }
        );
    let is_paused = *subject == Subject::Cluster && matches!(what, Problem::Paused { .. });
    is_own || is_paused || matches!(what, Problem::NoQuorum | Problem::Incomplete)
}

/// What the first promotion waits for, to follow "waiting for". The refusal itself would read like
/// a failure.
fn awaited_before_start(why: &Error, service: &ServiceName, node: &NodeRef) -> String {
    match why.blocked().and_then(|blocked| blocked.blocker) {
        Some(Blocker::FirstHasNonMembers { .. }) => format!("an agent on each replica of {node}"),
        Some(Blocker::FirstUnheard { other, .. }) => {
            format!("the agent on {other} to report whether {service} has data there")
        }
        Some(Blocker::Busy { .. }) => "another change of the primary to end".to_owned(),
        Some(Blocker::NoQuorum | Blocker::NotLeading | Blocker::Overtaken) | None => {
            "Tenure's leader".to_owned()
        }
        Some(_) => format!("the agent on {node} to report that {service} is running"),
    }
}

/// What a new service waits for, to follow "waiting for". Its findings would raise an alarm,
/// although nothing is wrong.
fn awaited_after_start(problem: &Problem) -> String {
    let awaited = if matches!(problem, Problem::NoQuorum | Problem::Incomplete) {
        "Tenure's leader"
    } else if matches!(
        problem,
        Problem::Unguarded(_) | Problem::TooFewReplicas { .. }
    ) {
        "the replicas to catch up"
    } else if matches!(problem, Problem::DataUnknown { .. }) {
        "the first comparison of the replicas' data"
    } else {
        "all instances to become healthy"
    };
    awaited.to_owned()
}

fn moved_view(
    state: &State,
    service: &ServiceName,
    result: Result<MovedPrimary, Error>,
) -> Result<MovedView, Error> {
    // When the deadline passes first, the leader goes on.
    if let Err(Error::OutcomeUnknown { last }) = result {
        let last = format!(
            "{last}. The leader may still move the primary. Run `tenure receipts {service}` to see whether it did"
        );
        return Err(Error::OutcomeUnknown { last });
    }
    let moved = result?;
    Ok(MovedView {
        changed: true,
        service: service.clone(),
        primary: node_name(state, moved.node),
        primary_id: moved.node,
        epoch: moved.epoch,
        receipt: moved
            .receipt
            .map(|receipt| ReceiptView::new(state, receipt)),
    })
}
