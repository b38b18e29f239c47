//! The messages of findings. Each says what is so, then why, and then what to do, and needs no
//! heading.

use super::{blocker, quoted, stage};
use crate::access::AccessProblem;
use crate::failover::decision::NodeProblem;
use crate::health::adoption::{AdoptionProgress, AdoptionStep};
use crate::health::zones::QuorumForecast;
use crate::health::{Finding, Problem};
use crate::records::{Health, Lifecycle, StopReason, Subject};
use crate::values::grammar::capitalized;
use crate::values::grammar::{agreeing, counted, listed, size, until};
use std::fmt::{self, Display, Formatter};

impl Display for Finding {
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each problem"
    )]
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (subject, name) = (&self.subject, name_of(&self.subject));
        match &self.what {
            Problem::Unknown(unknown) => unknown.fmt(f),
            Problem::Access(problem) => of_access(f, subject, problem),
            Problem::Unheard(problem) => of_node(f, &name, problem),
            Problem::Moving(activity) => {
                write!(
                    f,
                    "The primary of {name} is being changed. {activity} No action is needed unless this lasts."
                )
            }
            Problem::Blocked(why) => f.write_str(&why.about(&name)),
            Problem::Unguarded(why) => {
                f.write_str(&blocker::unguarded(format!("The primary of {name}"), why))
            }
            Problem::NoPrimary => write!(f, "{name} has no primary, so it takes no writes."),
            Problem::NotStarted(adoption) => not_started(f, &name, adoption),
            Problem::InstanceDown { node, why } => write!(
                f,
                "{name} on {node} is down.{} Start it on {node}, and read in its log why it has stopped.",
                quoted(why)
            ),
            Problem::ZoneStopsService(zone) => write!(
                f,
                "{name} would stop if zone {zone} were lost, because too many of its instances are there. Move one to \
                 another zone; `tenure what-if zone lost {zone}` shows what would happen."
            ),
            Problem::ZoneEndsQuorum(zone) => write!(
                f,
                "Tenure's servers would lose their quorum with zone {zone}, so nothing could fail over. Spread them \
                 over at least three zones."
            ),
            Problem::NotActive {
                lifecycle: Lifecycle::Patching,
                reason,
            } => write!(
                f,
                "{name} is being patched{}, and other machines wait for their turn. If `tenure node patch` has failed there, \
                 repair the machine, and run that command again or `tenure node activate {name}`.",
                super::aside(reason)
            ),
            Problem::NotActive {
                lifecycle: Lifecycle::Returning,
                ..
            } => write!(
                f,
                "{name} has been patched, and other machines wait until its instances are in sync. If this lasts, run \
                 `tenure node show {name}` to see which one is not."
            ),
            Problem::WritesFail { node, why } => write!(
                f,
                "{name} takes no writes, because its primary {node} fails Tenure's test write.{} Run `tenure explain \
                 {name}` to see whether a failover is coming.",
                quoted(why)
            ),
            Problem::WritesUnknown { node, why } => write!(
                f,
                "It is unknown whether {name} takes writes, because its primary {node} has no recent test write.{} \
                 Check the agent on {node}.",
                quoted(why)
            ),
            Problem::ServingUnknown { node, why } => write!(
                f,
                "{name} has its lease on {node}, but it is unknown whether it serves.{} Check the program on {node}.",
                quoted(why)
            ),
            Problem::Unwatched { node } => write!(
                f,
                "It is unknown whether {name} takes writes, and it cannot fail over, because no agent watches its \
                 primary {node}. Start an agent on {node}."
            ),
            Problem::TooFewReport {
                have,
                unknown,
                need,
            } => write!(
                f,
                "It is unknown whether {name} works. It needs {} and has {have} for certain, but no agent reports on \
                 {unknown} more. Start the missing agents; `tenure service show {name}` lists the instances.",
                counted(need, "healthy instance")
            ),
            Problem::TooFewReplicas { have, need } => write!(
                f,
                "{name} has {} in sync, but should have {need}. Run `tenure explain {name}` to see which one is \
                 missing, and bring it back.",
                counted(have, "replica")
            ),
            Problem::ModeUnsupported { mode, most } => write!(
                f,
                "{name} has the mode {mode}, but its database can wait for only {}, and does so. Choose a mode \
                 with that number, as in `tenure service set {name} mode=strict:{most}`.",
                counted(most, "replica")
            ),
            Problem::ObjectiveMissed {
                objective,
                expected,
                lease,
            } => write!(
                f,
                "{name} would take no writes for {expected} if its primary's machine were lost, but its outage objective \
                 is {objective}. {}",
                super::explanation::meeting_objective(&name, *lease)
            ),
            Problem::SuccessorLags { node, lag } => write!(
                f,
                "A failover of {name} would be slow, because the replica {node} is {lag} behind in applying writes \
                 and would have to catch up first. Check the load on {node}."
            ),
            Problem::ReplicaLags { node, lag, limit } => write!(
                f,
                "The replica {node} of {name} gets no reads, because it has fallen more than {limit} (max_lag) behind its \
                 primary ({lag}). Check its replication link, its load and its disk."
            ),
            Problem::NotCounted { node, why } => write!(
                f,
                "{node} {why}, so it does not count as a replica of {name}. Undo that setting, or add another replica."
            ),
            Problem::MayStrandWrites { node, why } => write!(
                f,
                "{node} {why}, but it acknowledges the writes of {name}. A failover is blocked if only {node} has the \
                 latest ones. To let it take over as a last resort, run `tenure service instance set {name} {node} \
                 preference=1`."
            ),
            Problem::InterimPrimary { node } => write!(
                f,
                "{name} takes no writes until another instance has caught up from {node}, which has the latest data but \
                 must not be primary. If this lasts, run `tenure explain {name}`, and bring a replica back."
            ),
            Problem::InstanceUnreachable { node, other, why } => write!(
                f,
                "{name} on {node} would be unable to replicate from {other}, because its agent cannot log in there.{} \
                 Check the firewall, and that both instances accept the same login.",
                quoted(why)
            ),
            Problem::InstancesDiffer { node, other, why } => write!(
                f,
                "{name} on {node} does not match the instance on {other}, which would show after a failover: {why}."
            ),
            Problem::PledgesFail {
                primary,
                node,
                address,
                why,
            } => write!(
                f,
                "{name} would stop taking writes if Tenure's servers were unreachable, because {primary} gets no \
                 pledges from {node}.{} Let {primary} connect to {address}.",
                quoted(why)
            ),
            Problem::NoPledges { node } => write!(
                f,
                "{name} would stop taking writes if Tenure's servers were unreachable, because the agent on {node} does \
                 not listen for pledges. Set pledge.listen in its agent.toml, and restart it."
            ),
            Problem::ProxyFails { node, listen, why } => write!(
                f,
                "The proxy for {name} at {listen} on {node} cannot serve clients.{} Check that proxy, the instance, \
                 and the way between them.",
                quoted(why)
            ),
            Problem::ProxyUnheard {
                node,
                listen,
                silent,
            } => write!(
                f,
                "No proxy for {name} is known to serve clients. The agent on {node}, which checks the one at \
                 {listen}, has been silent for {silent}. Bring that machine and its agent back, or run a proxy on \
                 another one."
            ),
            Problem::NotReported { node } => write!(
                f,
                "The agent on {node} no longer reports {name}, so the health of that instance is unknown. Add the \
                 service to its agent.toml again, or run `tenure service instance remove {name} {node}`."
            ),
            Problem::ProxyCutOff { node, listen } => write!(
                f,
                "The proxy for {name} at {listen} on {node} reaches none of Tenure's servers, so it would miss a \
                 failover. Read the log of tenure-proxy on {node}."
            ),
            Problem::ProxyMissesReplica {
                node,
                replica,
                address,
            } => write!(
                f,
                "The proxy for {name} on {node} would serve nobody after a failover to {replica}. Let {node} connect to \
                 {address}."
            ),
            Problem::ProxiesOutdated { version } => write!(
                f,
                "The proxies on {name} still run version {version}, so they lack the fixes of the installed version. \
                 Run `systemctl restart tenure-proxy` on {name}, which closes their clients' connections."
            ),
            Problem::AgentFails { why } => {
                write!(f, "The agent on {name} reports an error: {why}.")
            }
            Problem::AgentTooOld { supported, needed } => write!(
                f,
                "The servers refuse the agent on {name}, because it supports only feature level {supported}, and the \
                 upgrade to level {needed} was finalized. Install the newer version of Tenure on {name}."
            ),
            Problem::NoSession { api, why } => write!(
                f,
                "The agent on {name} cannot reach Tenure's server at {api}, although that server is up.{} Check the \
                 network between the two, and stop no other server until then.",
                quoted(why)
            ),
            Problem::DiskFails(why) => write!(
                f,
                "The disk of {name} fails Tenure's test write ({why}), so this server does not count towards the quorum. \
                 Repair the disk, and stop no other server until then."
            ),
            Problem::NotDurable { durable, committed } => write!(
                f,
                "Tenure's {subject} has only {durable} of {committed} log entries on its disk, so it does not count \
                 towards the quorum. Check its disk, and stop no other server until then."
            ),
            Problem::InstanceUnhealthy { node, health, why } => write!(
                f,
                "{name} on {node} is {}.{} Check {name} and its agent's log on {node}.",
                if *health == Health::Unknown {
                    "in an unknown state".to_owned()
                } else {
                    health.to_string()
                },
                quoted(why)
            ),
            Problem::FenceFails { node, why } => write!(
                f,
                "The fence of {name} on {node} cannot be relied on, so a failure could leave two instances that take \
                 writes. The agent on {node} reports: {}.",
                why.as_str().trim_end_matches('.')
            ),
            Problem::InstanceWarns { node, warning } => {
                write!(
                    f,
                    "The agent on {node} warns about {name}: {}. Fix that on {node}.",
                    warning.trim_end_matches('.')
                )
            }
            Problem::MoreInstances(count) => write!(
                f,
                "The instances of {name} have {}. Run `tenure service show {name}` to see them.",
                counted(count, "more problem")
            ),
            Problem::FailedOver {
                service,
                from: _,
                to,
                epoch,
                at,
                cause,
                program_failure,
                stopped_for,
                completeness,
            } => write!(
                f,
                "{service} failed over to {to} at {at}, because {}. {completeness} Read `tenure receipts {service} \
                 --epoch {epoch}`, then clear this warning with `tenure service review {service}`.",
                match program_failure {
                    Some(why) => format!("its primary reported a failure ({why})"),
                    None => stopped_for
                        .map_or(cause.clause(), StopReason::clause)
                        .to_owned(),
                },
                epoch = epoch.as_argument()
            ),
            Problem::WritesLost {
                service,
                node,
                epoch,
                tail,
            } => write!(
                f,
                "{service} lost writes in a failover. The old primary {node} came back with writes that the new \
                 primary does not have.{} Decide whether to replay them (`tenure receipts {service} --epoch {epoch}`), \
                 then run `tenure service review {service}`.",
                quoted(tail),
                epoch = epoch.as_argument()
            ),
            Problem::DataDiffer {
                node,
                primary,
                what,
            } => write!(
                f,
                "{name} on {node} differs from the primary {primary} in {what}. It gets no reads, and takes over only \
                 as a last resort. To keep the primary's data, run `tenure service reseed {name} --from {primary} \
                 --only {node}`. To keep the replica's, run `tenure service reseed {name} --from {node}`."
            ),
            Problem::DataUnknown { node } => write!(
                f,
                "{name} on {node} has not been compared with the primary yet, so it may have other data. If this \
                 lasts, run `tenure service verify {name}`."
            ),
            Problem::WouldLose { to, kind, what } => {
                let to = to
                    .as_ref()
                    .map(|to| format!(" to {to}"))
                    .unwrap_or_default();
                write!(f, "A move of the primary of {name}{to} would lose {what}. ")?;
                match kind.breaks_restores() {
                    true => write!(f, "Repair the archiver."),
                    false => write!(
                        f,
                        "A switchover is refused until you add {} to its policy `discard`, with `tenure service set`.",
                        kind.name()
                    ),
                }
            }
            Problem::ArchiveGap { epoch, what } => write!(
                f,
                "The archive of {name} may have a gap, because epoch {epoch:#} began without {what}. No older backup \
                 restores past a gap. Take a new backup, then run `tenure service review {name}`."
            ),
            Problem::DataReplaced { node, tail } => write!(
                f,
                "{name} on {node} had data that the primary may not have, and its agent has replaced it with a copy \
                 of the primary.{} Decide whether you need that data, then restart the agent on {node} to clear this \
                 warning.",
                quoted(tail)
            ),
            Problem::DataSetAside {
                service,
                node,
                tail,
            } => write!(
                f,
                "{service} on {node} had data that the primary may not have, and its agent has replaced it with a copy \
                 of the primary.{} Decide whether you need that data, then run `tenure service review {service}`.",
                quoted(tail)
            ),
            Problem::Paused { until: end, reason } => write!(
                f,
                "Automatic failover and repair are paused for {subject} {} (\"{reason}\"). When the work is done, run \
                 `{}`.",
                until(*end),
                blocker::resume(subject)
            ),
            Problem::TooFewPeers { have, need } => write!(
                f,
                "{name} has {} taking requests, but needs {need}. Start an instance, or end a drain with `tenure node \
                 activate NODE`.",
                counted(have, "healthy instance")
            ),
            Problem::TooFewStorageNodesToWrite { have, need } => write!(
                f,
                "{name} takes no writes, because it has {} and each write must reach {need}. Bring a storage node \
                 back; `tenure copies status` lists them.",
                counted(have, "healthy storage node")
            ),
            Problem::TooFewStorageNodes { have, need } => write!(
                f,
                "{name} works, but cannot keep {} of each item with {}. Bring a storage node back, or add one.",
                counted(need, "copy"),
                counted(have, "healthy storage node")
            ),
            Problem::ItemsUnreadable(count) => write!(
                f,
                "{} of {name} cannot be read, because every up-to-date copy is damaged or on a lost storage node. Bring \
                 lost nodes back first; `tenure copies status` lists them.",
                counted(count, "item")
            ),
            Problem::ItemsSuspect(count) => write!(
                f,
                "Up to {} of {name} may be unreadable, because some storage nodes do not serve. Start them; `tenure \
                 copies status` lists them.",
                counted(count, "item")
            ),
            Problem::ItemsLackCopies(count) => write!(
                f,
                "{} of {name} {} fewer copies than wanted, but can be read. Tenure repairs this by itself if there are \
                 enough storage nodes; `tenure copies status` shows the progress.",
                counted(count, "item"),
                agreeing(count, "has", "have")
            ),
            Problem::CatalogSuspect(service) => write!(
                f,
                "{service} serves no reads or writes, because its catalog of items came from a backup and may be out \
                 of date. Start all storage nodes, then run `tenure copies rebuild --service {service}`."
            ),
            Problem::AwayLong(most) => write!(
                f,
                "{name} has been away for a long time. After {most} (away_max), Tenure stops giving it roles. Bring it \
                 back, or run `tenure node maintenance {name}` if the absence is planned."
            ),
            Problem::Ineligible(node) => write!(
                f,
                "{node} gets no roles, because it was away for longer than away_max and may have missed changes of \
                 configuration. Bring its configuration and versions up to date, then run `tenure node unpin {node}`."
            ),
            Problem::NotActive { lifecycle, reason } => write!(
                f,
                "{name} is {}{}, so it gets no {}. When the work is done, run `tenure node activate {name}`.",
                stage(*lifecycle),
                if reason.as_str().is_empty() {
                    String::new()
                } else {
                    format!(" (\"{reason}\")")
                },
                if *lifecycle == Lifecycle::Draining {
                    "roles or new data"
                } else {
                    "roles"
                }
            ),
            Problem::NoQuorum => write!(
                f,
                "Tenure's servers have no quorum, so nothing can fail over, and this output may be out of date. \
                 Healthy primaries keep running by default. Start a majority of the servers. If they are gone \
                 for good, run `tenure recover` on a server that is left."
            ),
            Problem::Incomplete => write!(
                f,
                "The health of the services is unknown, because Tenure's leader did not answer in time. Try again, \
                 and check the leader with `tenure raft status`."
            ),
            Problem::Withheld => write!(
                f,
                "{} has a problem that your credentials do not allow you to read. Ask a user with the role reader to \
                 run `tenure status`.",
                capitalized(subject)
            ),
            Problem::TooFewVoters(voters) => write!(
                f,
                "The cluster has only {}, so the loss of one server would stop all failovers. Add servers until there \
                 are three, starting with `tenure invite server`.",
                counted(voters, "voting server")
            ),
            Problem::NoAnswer(api) => write!(
                f,
                "Tenure's {subject} does not answer at {api}. Start it, and do not stop another server until it is back."
            ),
            Problem::TimersDiffer { own, leader } => write!(
                f,
                "Tenure's {subject} has an election_max of {own}, but the leader has {leader}. The shorter one \
                 counts, which can cause needless elections. Give all servers the same [timing] in server.toml."
            ),
            Problem::NoLinkTo(other) => write!(
                f,
                "Tenure's {subject} cannot reach the Raft port of server {other}, although both are running. Check the \
                 network between the two, and stop no other server until then."
            ),
            Problem::Behind { applied, committed } => write!(
                f,
                "Tenure's {subject} is behind the leader: it has applied {applied} of {committed} log entries. It \
                 usually catches up by itself. If not, check its disk and its network."
            ),
            Problem::OtherTerm {
                term,
                leader,
                leader_term,
            } => write!(
                f,
                "Tenure's {subject} does not follow the leader, server {leader} (its Raft term is {term}, the \
                 leader's is {leader_term}). If this lasts, check the network between the two."
            ),
            Problem::LogDiffers {
                server,
                entry,
                leader,
                leader_entry,
            } => write!(
                f,
                "Tenure's server {server} has another history than the leader: its log has entry {entry}, but that of \
                 server {leader} ends at {leader_entry}. Check that it reaches the other servers. If this lasts, keep its \
                 data directory, and follow the runbook to replace it."
            ),
            Problem::NotJoined(raft) => write!(
                f,
                "Tenure's {subject} was added with the address {raft}, but has never joined. Start it, or remove it \
                 with `tenure raft remove {}`.",
                name.trim_start_matches("server ")
            ),
            Problem::DirectoryLost(why) => write!(
                f,
                "Tenure's {subject} is running, but its data directory is gone ({why}), so it would not survive a \
                 restart. \
                 The other servers still have the state. Replace this one as the runbook says, before you stop any other."
            ),
            Problem::DiskLow { free, total } => write!(
                f,
                "The disk of {name} is nearly full, with {} of {} free. Free some space or inodes, but delete nothing in Tenure's \
                 own directories.",
                size(*free),
                size(*total)
            ),
            Problem::DiskFull { free, total } => write!(
                f,
                "The disk of {name} is full, with {} of {} free. Unless most servers have room, Tenure refuses writes of \
                 files and repositories, and all changes except failovers, removals and revocations. Free some space, but \
                 delete nothing in Tenure's data directory.",
                size(*free),
                size(*total)
            ),
            Problem::DiskSlow(sync) => write!(
                f,
                "The disk of {name} takes at least {sync} for each fsync, which delays elections and failovers. Move \
                 its data directory to a faster or less busy disk."
            ),
            Problem::BackupOld { age, why } => write!(
                f,
                "Tenure's {subject} has written no scheduled backup for {age} ({why}). Check the [backup] section of \
                 its server.toml."
            ),
            Problem::NoRecentBackup(latest) => {
                match latest {
                    Some(at) => write!(f, "The latest backup of Tenure's own state is from {at}.")?,
                    None => write!(f, "Tenure's own state has never been backed up.")?,
                }
                write!(
                    f,
                    " Run `tenure backup` daily, or add a [backup] section to server.toml."
                )
            }
            Problem::BackupBeforeRotation => write!(
                f,
                "The latest backup of Tenure's own state is older than the rotation of the CA, so all nodes would have \
                 to join again after a restore. Run `tenure backup` now."
            ),
            Problem::AwaitsAgents { silent } if silent.is_empty() => write!(
                f,
                "The restored server has not taken over yet, because the agents have not all accepted it. If this \
                 lasts, run `tenure recover`."
            ),
            Problem::AwaitsAgents { silent } => write!(
                f,
                "The restored server has not taken over yet, because it has not heard from {}. Start the agents \
                 there. If those machines are gone, run `tenure recover{}`.",
                listed(silent),
                blocker::gone_options(silent)
            ),
            Problem::EraUnproven(crate::values::Era(era)) => write!(
                f,
                "The leader ignores {name}, whose agent claims to know of later decisions but cannot prove them. Revoke \
                 the node if its key may be stolen. Only if you have restored the cluster with a new CA, run `tenure \
                 recover --after-era {era}`."
            ),
            Problem::FollowsOtherRestore(_) => write!(
                f,
                "The agent of {name} follows other servers, which it no longer hears. If those stay off, run \
                 `tenure recover` to take the node back."
            ),
            Problem::LedByOtherServers => write!(
                f,
                "Two clusters are running: the agent of {name} has another leader, so a service may have two \
                 primaries. Stop the servers of the cluster that you give up, and run `tenure recover` on a server of \
                 the other."
            ),
            Problem::RemembersMore(_) => write!(
                f,
                "Tenure's servers seem to have gone back in time, because the agent of {name} remembers decisions that \
                 they do not have. Run `tenure recover`."
            ),
            Problem::DeclaredGone => write!(
                f,
                "{name} was declared gone in a recovery. `tenure recover` prints the command for a machine that \
                 replaces it. If none will, run `tenure node remove {name}`."
            ),
            Problem::GoneButRunning => write!(
                f,
                "{name} was declared gone in a recovery, but its agent is running, so Tenure leaves it alone. Make sure \
                 that its former servers stay off, and run `tenure recover` to take it back."
            ),
            Problem::SettingOff { table, why } => write!(
                f,
                "Tenure's {subject} cannot use the cluster's setting `{table}` ({why}). Correct that, or write the \
                 setting into its server.toml. To do without it, add `without = [\"{table}\"]` there."
            ),
            Problem::HookFails { hook, why } => write!(
                f,
                "Events are not reaching the hook {hook}{}. They are queued meanwhile. Fix the program or URL that \
                 receives them.",
                super::aside(why)
            ),
            Problem::NotFinalized(level) => write!(
                f,
                "The upgrade is not finalized. All servers and agents support feature level {level}, but the cluster \
                 keeps the old one so that you can roll back. When you are sure, run `tenure cluster finalize`."
            ),
        }
    }
}

impl Finding {
    /// What is so, without the advice. This is the first sentence of the message.
    #[must_use]
    pub fn headline(&self) -> String {
        let mut message = self.to_string();
        if let Some((first, _)) = message.split_once(". ") {
            message = format!("{first}.");
        }
        message
    }
}

fn not_started(f: &mut Formatter<'_>, name: &str, adoption: &AdoptionProgress) -> fmt::Result {
    let AdoptionProgress {
        adopted,
        wanted,
        next,
    } = adoption;
    write!(
        f,
        "{name} has not started, with {adopted} of {wanted} instances adopted. Its databases run as before, and nothing \
         fails over. "
    )?;
    match next {
        AdoptionStep::AdoptMore => write!(
            f,
            "Adopt the others, with `tenure join --adopt` or `tenure adopt` on their machines. To begin without them, \
             run `tenure service start {name} --on NODE`."
        ),
        AdoptionStep::Await(node) => write!(
            f,
            "The agent on {node} does not report, so start it, and run `tenure adopt` again."
        ),
        AdoptionStep::StartOn(node) => write!(f, "Run `tenure service start {name} --on {node}`."),
        AdoptionStep::NamePrimary => write!(
            f,
            "Tenure does not guess which of them has your data, so name it with `tenure service start {name} --on NODE`."
        ),
    }
}

impl Display for QuorumForecast {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self {
            left,
            need,
            unplaced,
        } = self;
        let left = counted(left, "server");
        match unplaced.first() {
            _ if self.lasts() => write!(
                f,
                "Tenure would keep its quorum, with {left} in other zones."
            ),
            Some(first) if !self.ends() => write!(
                f,
                "It is unknown whether Tenure would keep its quorum, because the zone of server {} is unknown. Name \
                 the node on its machine, as in `tenure node set NODE zone=ZONE labels.server={first}`.",
                listed(unplaced)
            ),
            Some(_) | None => write!(
                f,
                "Tenure would lose its quorum, which needs {need} servers. No service could fail over, and no file or \
                 repository could be written."
            ),
        }
    }
}

/// A service or node by its bare name, as commands take it. Anything else as it reads in a
/// sentence.
fn name_of(subject: &Subject) -> String {
    if let Subject::Service(name) = subject {
        name.to_string()
    } else if let Subject::Node(node) = subject {
        node.to_string()
    } else {
        subject.to_string()
    }
}

fn of_node(f: &mut Formatter<'_>, node: &str, problem: &NodeProblem) -> fmt::Result {
    match problem {
        NodeProblem::Silent { silent } => write!(
            f,
            "{node} has sent no heartbeat for {silent}. Check the machine, its network and its agent."
        ),
        NodeProblem::NeverHeard { silent } => write!(
            f,
            "{node} has sent no heartbeat since Tenure's leader was elected {silent} ago. Check the machine, its \
             network and its agent."
        ),
        NodeProblem::LostService => write!(
            f,
            "{node} is the primary of a service that the restored backup does not have, so that service cannot fail \
             over. Find its name in the agent's log on {node}, and run `tenure service add` for it."
        ),
        NodeProblem::SecondAgent { ago } => write!(
            f,
            "Two agents claim to be {node}, and Tenure refused the second one {ago} ago. They have the same node name, \
             or one has a copy of the other's state directory. The refused agent says so in its log. Give that one its own name and state directory."
        ),
    }
}

fn of_access(f: &mut Formatter<'_>, who: &Subject, problem: &AccessProblem) -> fmt::Result {
    match problem {
        AccessProblem::Open => write!(
            f,
            "The cluster has no authentication, so anyone who can reach a server's port has all rights. Restrict those \
                 ports with a firewall, and plan to move to a secure cluster."
        ),
        AccessProblem::UserExpires(left) => write!(
            f,
            "The credentials of {who} expire in {left}. To extend them, get a new join token from `tenure invite user`, \
                 and run `tenure join TOKEN --again` with it."
        ),
        AccessProblem::OldKey { days } => write!(
            f,
            "The key of {who} is {} old, and should have been renewed. For a node, start its agent. For a user, run \
                 `tenure access renew` with its credentials file. If it is unused, revoke it.",
            counted(days, "day")
        ),
        AccessProblem::JoinTokenForMany { id, uses } => write!(
            f,
            "The join token {id} still lets {} join the cluster. If all yours have joined, run `tenure access revoke \
             invite {id}`.",
            counted(uses, "more machine")
        ),
        AccessProblem::RotationUnfinished => write!(
            f,
            "The rotation of the certificate authority is not finished, so the old one is still trusted. Run `tenure \
             access ca rotate --finish`."
        ),
        AccessProblem::Refusals { count, from } => write!(
            f,
            "Tenure's {who} has recently refused {} for invalid credentials or missing rights, most of them from \
             {from}. Find out what runs there; the server's log has each reason.",
            counted(count, "call")
        ),
        AccessProblem::ReplacedKeyUsed { from } => write!(
            f,
            "Somebody at {from} used an old key of {who}, so its credentials file was copied or stolen. If you do not know the copy, revoke \
                 those credentials with `tenure access revoke {who}`, and follow the runbook."
        ),
        AccessProblem::SeveralPlaces(places) => write!(
            f,
            "The credentials of {who} are in use at {} at the same time, so they may have been copied or stolen. \
             Check those machines, and run `tenure access revoke {who}` if one is not yours.",
            listed(places)
        ),
        AccessProblem::ClockApart(by) => write!(
            f,
            "The clock of {who} differs from another server's by {by}, so join tokens and credentials may expire at the \
                 wrong time. Check NTP \
             on the servers."
        ),
    }
}
