//! Chooses each step from the facts. Nothing here reads a clock or a socket.
//!
//! Redis reconnects a broken replication link by itself, and copies any data that it finds at the primary's
//! address. If the primary was restarted empty, the replica would lose its data too. So the agent sets
//! another login as soon as the link is up: [`CLOSED`](super::CLOSED), which every primary refuses. When the link
//! breaks, the agent compares the histories before it attaches the replica again.

mod describe;

/// What only this instance has, in words.
fn extra_writes(tail: &Tail) -> String {
    match tail.counted {
        Some(counted) => format!(
            "{} ({})",
            wording::counted(counted.changes, "change"),
            wording::size(tail.bytes)
        ),
        None => "data from another replication history".to_owned(),
    }
}

#[cfg(test)]
mod tests;

use std::time::Duration;

use tenure_agent::driver::reconcile::{Attempt, Intent, Next, Repair, StoreGoal};
use tenure_agent::driver::store::{OnDiverged, RejoinResult, host_and_port};
use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch, Millis, Rejoin, wording};

use super::FENCED;
use super::facts::{Facts, Fork, Primary};
use super::history::{compare, has_lost};
use super::members::Admission;
use super::pause::Pause;
use super::tail::Tail;

/// How often one action detaches a replica that keeps reconnecting.
const ADMISSIONS_MAX: usize = 4;
/// For this long the agent reads the link without a pause. A partial resync takes about a millisecond.
const READ_AT_ONCE_FOR: Duration = Duration::from_millis(5);
/// The pause between reads after that.
const READ_EVERY: Duration = Duration::from_millis(1);
/// The agent repeats a failed attempt to link after this time. Redis itself would wait for a second.
const ATTACH_AGAIN_AFTER: Duration = Duration::from_millis(4);
const ATTACHES_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Sets how many replicas a write needs, makes the instance a primary, and ends a pause.
    Promote {
        epoch: Epoch,
        acks: u32,
    },
    Admit(Admission),
    Pause(Millis),
    Unpause,
    /// Makes the instance a replica of nowhere.
    Detach,
    /// The whole fence.
    Fence,
    /// Only the settings of the fence. A primary stays one.
    RefuseWrites,
    SaveTail(Fork),
    /// Gives the replica a new login, and points it at the primary.
    Attach {
        epoch: Epoch,
        primary: Endpoint,
        compared: RejoinResult,
    },
    CloseLogin,
    AbortFailover,
    Set(&'static str, String),
}

pub(crate) fn next_step(facts: &Facts, goal: &StoreGoal, attempt: &Attempt<Step>) -> Next<Step> {
    let own = &facts.own;
    let is_replica = own.replication.upstream.is_some();
    let at = || Next::Reached(ActionResult::At(facts.position()));
    // Redis does not show a pause. So a step that begins or ends one is taken once in any case.
    let is_first = attempt.taken.is_empty();
    match goal {
        StoreGoal::Primary {
            epoch,
            write_acks,
            strict,
        } => {
            let acks = if *strict { *write_acks } else { 0 };
            let needed = if facts.is_early() { 0 } else { acks };
            match is_first || is_replica || own.get("min-replicas-to-write") != needed.to_string() {
                true => Next::Step(Step::Promote {
                    epoch: *epoch,
                    acks,
                }),
                false => Next::Reached(ActionResult::Done),
            }
        }
        StoreGoal::Members(_) | StoreGoal::Paused(_) if is_replica => {
            Next::Blocked("this instance is a replica, not the primary".to_owned())
        }
        StoreGoal::Members(_) => with_members_alone(facts, attempt),
        StoreGoal::Paused(lasting) if is_first => Next::Step(Step::Pause(*lasting)),
        StoreGoal::Resumed if is_first => Next::Step(Step::Unpause),
        StoreGoal::Resumed => Next::Reached(ActionResult::Done),
        // A primary has no link to cut. As a replica of nowhere it would look like a replica, whose data may be
        // discarded.
        StoreGoal::Detached if own.follows() => Next::Step(Step::Detach),
        StoreGoal::Paused(_) | StoreGoal::Detached | StoreGoal::Measured => at(),
        StoreGoal::Replica { epoch, primary } => as_replica(facts, *epoch, primary, attempt),
    }
}

fn admission(facts: &Facts) -> Option<Admission> {
    let is_first_epoch = facts
        .notes
        .as_primary()
        .is_some_and(|(epoch, _)| epoch == Epoch(1));
    let adopted_up_to = facts.notes.adopted_up_to.filter(|_| is_first_epoch);
    let (run, shared_user) = (
        &facts.own.process.run,
        facts.settings.shared_user.as_deref(),
    );
    let attachments = facts.attachments.as_ref()?;
    Some(attachments.admission(run, shared_user, adopted_up_to.unwrap_or(0)))
}

fn with_members_alone(facts: &Facts, attempt: &Attempt<Step>) -> Next<Step> {
    let admission = admission(facts).unwrap_or_default();
    if admission.is_done() {
        return Next::Reached(ActionResult::Permits(facts.position()));
    }
    if attempt.taken.len() < ADMISSIONS_MAX {
        return Next::Step(Step::Admit(admission));
    }
    let non_members = Vec::from_iter(admission.non_members).join(", ");
    Next::NotYet(format!(
        "the agent cannot detach {non_members}, which keeps reconnecting because it does not log in with its own \
         account. Stop that replica"
    ))
}

fn as_replica(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    let own = &facts.own;
    if !facts.refuses_writes() {
        return Next::Step(Step::RefuseWrites);
    }
    let attaches = attempt.count(|step| matches!(step, Step::Attach { .. }));
    let has_time = attempt.since_step < facts.settings.link_within;
    let is_attached = facts.is_attached_to(primary);
    if is_attached
        || attaches == ATTACHES_MAX
        || (attaches > 0 && attempt.waited >= facts.settings.link_within)
    {
        // A full resync can take long, so the agent does not wait for its end.
        let is_coming_up = is_attached && !["connected", "sync"].contains(&own.link.as_str());
        return match () {
            () if own.has_spare_login() => Next::Step(Step::CloseLogin),
            () if !is_coming_up || attaches == 0 || !has_time => {
                Next::Reached(facts.notes.rejoin.result())
            }
            () if attempt.since_step < READ_AT_ONCE_FOR => Next::Wait(Duration::ZERO),
            () => Next::Wait(READ_EVERY),
        };
    }
    if attaches > 0 && attempt.since_step < ATTACH_AGAIN_AFTER {
        return Next::Wait(READ_EVERY);
    }
    if attempt.in_maintenance && own.replication.upstream.is_none() && !facts.was_primary() {
        return Next::Blocked(
            "replication was stopped, and stays stopped while the node is in maintenance. `tenure node activate NODE` \
             ends the maintenance"
                .to_owned(),
        );
    }
    match &facts.primary {
        Some(theirs) if theirs.replication.upstream.is_none() => {
            before_attach(facts, epoch, primary, theirs, attempt)
        }
        Some(_) | None => Next::NotYet(format!(
            "waiting to replicate from {primary}, which is still a replica and not promoted yet"
        )),
    }
}

/// Compares the histories, and saves the writes that exist only here.
fn before_attach(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    theirs: &Primary,
    attempt: &Attempt<Step>,
) -> Next<Step> {
    if theirs.user.is_none() {
        return match attempt.waited < facts.settings.link_within {
            true => Next::Wait((attempt.waited / 4).max(READ_EVERY)),
            false => Next::NotYet(format!(
                "waiting to replicate from {primary}, where no agent has admitted this replica since Redis started. \
                 This instance keeps its data. Check that the primary's agent is running"
            )),
        };
    }
    let (host, port) = host_and_port(primary);
    let here = &facts.settings.endpoint;
    if let Some(why) = has_lost_data(facts, epoch, primary, theirs) {
        return Next::Blocked(format!(
            "the primary {primary} {why} and has less data than its replica {here}, which keeps its data. Fail over \
             to the replica, or discard the replica's data by running REPLICAOF {host} {port} on it"
        ));
    }
    let attaching = |rejoin, said: &str| Step::Attach {
        epoch,
        primary: primary.clone(),
        compared: (rejoin, said.to_owned()),
    };
    let attach = |rejoin, said| Next::Step(attaching(rejoin, said));
    let (own, track) = (&facts.own.replication.track, &theirs.replication.track);
    let noted = noted_fork(facts, epoch);
    let found = compare(own, track).filter(|_| facts.replicated_position().history().is_some());
    let fork = match (noted, found) {
        (Some(noted), _) => noted.clone(),
        (None, Some(found)) if own.offset <= found.fork => {
            return attach(found.rejoin, "it has no extra writes");
        }
        (None, None) if facts.own.is_empty() => return attach(Rejoin::Behind, "it has no data"),
        // It has its data from this primary. A later primary may have started empty, and then these data are the last copy.
        (None, None) if !facts.was_primary() && facts.notes.follows(epoch, primary) => {
            return attach(Rejoin::Behind, "it was a replica before");
        }
        (None, found) => Fork {
            epoch,
            history: own.history.clone(),
            offset: found.map(|it| it.fork),
        },
    };
    let Some((_, tail)) = facts.tail.as_ref().filter(|(saved, _)| *saved == fork) else {
        // Saving may ask the instance for all its data, which only its own failover justifies in maintenance.
        return match attempt.in_maintenance && !facts.was_primary() {
            true => Next::NotYet(format!(
                "comparing {here} with the primary {primary} is postponed until the node leaves maintenance"
            )),
            false => Next::Step(Step::SaveTail(fork)),
        };
    };
    let is_harmless = tail.counted.is_some_and(|counted| counted.changes == 0);
    if !is_harmless && facts.settings.on_diverged == OnDiverged::Block {
        let what = extra_writes(tail);
        return Next::Blocked(format!(
            "{here} has {what} that the primary {primary} lacks, and on_diverged is \"block\". Save what you need, \
             then discard the rest by running REPLICAOF {host} {port} on {here}, or set on_diverged = \
             \"save-and-resync\""
        ));
    }
    let has_moved_on = fork.offset.is_none_or(|fork| track.offset > fork);
    let step = attaching(rejoin(is_harmless, has_moved_on), &said_of(tail));
    match is_harmless {
        true => Next::Step(step),
        false => Next::Destroy(resync(epoch), step),
    }
}

/// The fork that an earlier comparison with this epoch's primary has found, if it is about the present data.
fn noted_fork(facts: &Facts, epoch: Epoch) -> Option<&Fork> {
    let (own, track) = (&facts.own.replication, &facts.own.replication.track);
    let fork = facts.notes.fork.as_ref().filter(|it| it.epoch == epoch)?;
    // A primary without a backlog begins a new history when it is asked for all its data.
    let is_whole = fork.offset.is_none() && own.upstream.is_none();
    let was_replaced = track.before.as_ref().is_some_and(|it| it.0 == fork.history);
    (is_whole || track.history == fork.history || was_replaced).then_some(fork)
}

fn resync(epoch: Epoch) -> Intent {
    Intent {
        what: "replacing all its data".to_owned(),
        why: format!("it may have writes that the primary lacks (epoch {epoch})"),
        detail: String::new(),
    }
}

/// How an instance with a tail returns. `has_moved_on` says whether the primary has written since the fork.
fn rejoin(is_harmless: bool, has_moved_on: bool) -> Rejoin {
    match (is_harmless, has_moved_on) {
        (true, true) => Rejoin::Behind,
        (true, false) => Rejoin::Identical,
        (false, true) => Rejoin::Diverged,
        (false, false) => Rejoin::Ahead,
    }
}

/// How the primary has lost data which this instance got from it. Following it would delete the last copy of these
/// data. After a change of primary this does not apply, because that decision already accepts the loss.
fn has_lost_data(
    facts: &Facts,
    epoch: Epoch,
    primary: &Endpoint,
    theirs: &Primary,
) -> Option<&'static str> {
    let followed = facts
        .notes
        .followed
        .as_ref()
        .filter(|_| facts.notes.follows(epoch, primary))?;
    let is_restarted = followed.run != theirs.run;
    // An account at the restarted primary proves that the primary's agent has checked the new process.
    let is_checked = is_restarted && facts.settings.shared_user.is_none();
    let lost = has_lost(
        &facts.own.replication.track,
        &theirs.replication.track,
        is_restarted,
    );
    let why = if is_restarted {
        "was restarted"
    } else {
        "was rolled back"
    };
    (lost && !is_checked && !facts.own.is_empty()).then_some(why)
}

fn said_of(tail: &Tail) -> String {
    match (&tail.path, tail.counted) {
        (Some(path), Some(counted)) => format!(
            "{} ({}) saved to {}",
            wording::counted(counted.changes, "change"),
            wording::size(tail.bytes),
            path.display()
        ),
        (Some(path), None) => {
            format!(
                "all its data ({}) saved to {}",
                wording::size(tail.bytes),
                path.display()
            )
        }
        (None, _) => "it has no writes that the primary lacks, except heartbeats".to_owned(),
    }
}

pub(crate) fn repairs(facts: &Facts) -> Vec<Repair<Step>> {
    if facts.is_fence_due {
        return vec![Repair::new("Redis was restarted and is not fenced", Step::Fence).of_fence()];
    }
    if !facts.is_managed {
        return Vec::new();
    }
    let mut repairs = Vec::new();
    let acks = facts.notes.as_primary().map(|(_, acks)| acks);
    let is_ready = facts.is_early() && acks.is_some_and(|acks| facts.own.has_replicas(acks));
    // Such a replica reconnects at once with its old login, and is about to be detached again.
    let is_ready =
        is_ready && !admission(facts).is_some_and(|it| facts.would_lose_adopted_links(&it));
    if is_ready || facts.paused == Some((Pause::Early, false)) {
        repairs.push(
            Repair::new("writes are still paused after the promotion", Step::Unpause).of_fence(),
        );
    }
    if facts.own.is_failing_over {
        let message =
            "the agent has aborted a FAILOVER command. Use `tenure switchover` instead".to_owned();
        let abort = Repair::new("a FAILOVER command is pausing writes", Step::AbortFailover);
        repairs.push(abort.of_fence().telling([message]));
    }
    if let Some(admission) = admission(facts).filter(|it| !it.is_done() || !it.accounts.is_empty())
    {
        let missing = admission.missing.iter().map(|it| {
            format!("the ACL user of the replica {it} was missing, so the agent recreated it")
        });
        let non_members = admission.non_members.iter().map(|it| {
            format!("the agent detached {it}, because it is not a member of the service. To keep it as a replica, run \
                an agent for it")
        });
        let message: Vec<String> = missing.chain(non_members).collect();
        repairs.push(
            Repair::new(
                "replicas that are not members of the service could acknowledge writes",
                Step::Admit(admission),
            )
            .of_fence()
            .telling(message),
        );
    }
    if facts.own.has_spare_login() {
        repairs.push(
            Repair::new(
                "this replica could resynchronize from a restarted, empty primary by itself",
                Step::CloseLogin,
            )
            .of_fence(),
        );
    }
    for (name, wanted) in wanted_settings(facts) {
        let found = facts.own.get(name);
        if found != wanted {
            let found = if found.is_empty() { "empty" } else { found };
            let message = format!("{name} was {found}, so the agent set it back to {wanted}");
            let repair = Repair::new(
                format!("{name} is {found} and must be {wanted}"),
                Step::Set(name, wanted),
            );
            repairs.push(Repair {
                is_fence: !name.contains("announce"),
                ..repair.telling([message])
            });
        }
    }
    repairs
}

/// What should be set on the instance in its present role.
fn wanted_settings(facts: &Facts) -> Vec<(&'static str, String)> {
    if facts.is_early() || facts.is_still() {
        return Vec::new();
    }
    // With 0, Redis would ignore `min-replicas-to-write` and accept every write.
    let mut wanted = vec![("min-replicas-max-lag", facts.settings.max_lag.clone())];
    if facts.own.replication.upstream.is_none() {
        // If an operator has fenced the primary by hand, only a new promotion by the agent lifts that fence.
        let acks = facts.notes.as_primary().filter(|_| !facts.own.is_fenced());
        wanted.extend(acks.map(|(_, acks)| ("min-replicas-to-write", acks.to_string())));
        return wanted;
    }
    wanted.push(("min-replicas-to-write", FENCED.to_owned()));
    wanted.push(("replica-read-only", "yes".to_owned()));
    // Otherwise it would evict keys that it has acknowledged.
    let evicts = facts.own.get("replica-ignore-maxmemory") == "no";
    wanted.extend(evicts.then(|| ("replica-ignore-maxmemory", "yes".to_owned())));
    if facts.notes.followed.is_some() && facts.own.follows() {
        let (host, port) = facts.settings.announced.clone();
        wanted.extend([
            ("replica-announce-ip", host),
            ("replica-announce-port", port.to_string()),
        ]);
    }
    wanted
}
