//! Describes an instance to the shared [`rejoin`] machine, and turns its decision into steps.
//!
//! *Errant transactions* are those that the instance has, and its primary does not. A primary that
//! crashes has usually logged a few that no replica received, and an operator may have written to a
//! replica. The instance cannot follow while it has them. It stays read-only, and `replica.rs` lets
//! it stand still and compares the histories. This is what is particular to MySQL and MariaDB:
//!
//! - **Setting aside** ([`Step::SaveTail`]) copies the transactions from the binary logs into a
//!   file in `save_dir`. Nothing ever replays that file. If the logs no longer have them all, only
//!   a copy that keeps the old data directory can keep them.
//! - **If they changed no data**, like the agent's own test writes or a `FLUSH`, the data stay. In
//!   MySQL the primary commits their GTIDs as empty transactions ([`Step::CommitEmpty`]). Otherwise
//!   the agent keeps the binary logs, and resets them to the fork ([`Step::Rewind`]).
//! - **A copy** ([`Step::Copy`]) is also needed by an instance whose GTIDs do not describe its data
//!   ([`Suspicion`]), that is empty, or that needs logs which the primary has purged. The instance
//!   has no position until the agent has verified that copy.
//! - **A member asks the leader first** ([`Step::AskForCopy`]), and goes on acknowledging if it
//!   can, until the leader has made it a reader.

use tenure_agent::driver::rejoin::{
    self, Acknowledging, Coverage, GoalAge, OwnData, RESEED, RejoinDecision, RejoinEvidence,
    RejoinMethod, RejoinPermission, SavedWrites, SetAside, needs_operator,
};
use tenure_agent::driver::settings::OnDiverged;
use tenure_core::failover::store::{Next, Planned, Precondition, StepKind, StoreVersion};
use tenure_core::records::{CopyNeed, Rejoin};
use tenure_core::values::{Endpoint, Epoch, grammar};

use super::replica::Choice;
use super::{Step, take};
use crate::facts::accounts::REPLICA_PREFIX;
use crate::facts::comparison::{Comparison, compare};
use crate::facts::gtid::Gtids;
use crate::facts::lineage::SCHEMA;
use crate::facts::status::Status;
use crate::facts::{CopyMethod, Suspicion, Tail, TailKey};

/// The two rewinds, as the journal and the remark name them.
pub(super) const REWIND: &str = "replacing its binary logs";
pub(super) const RESET: &str = "deleting its binary logs";
const OLD_DATA: &str = "its old data directory";

/// The most empty commits for one instance. Each waits for the primary's disk and for a replica.
const EMPTY_COMMITS_MAX: u64 = 256;

/// What the GTIDs and the notes say of an instance.
struct Diagnosis {
    data: OwnData,
    set_aside: SetAside,
    remedy: Remedy,
}

/// The least that would let the instance follow.
enum Remedy {
    Attach,
    /// Its log has only the statements that created its accounts. Every replica would repeat those.
    Reset,
    /// Its errant transactions change only the agent's own tables, which the primary's overwrite.
    TakeBack(Comparison),
    /// Its log must begin at these GTIDs, which it has applied.
    Advance {
        to: Gtids,
        why: String,
    },
    Copy {
        why: String,
    },
}

impl Remedy {
    fn copy(why: &str) -> Self {
        let why = why.to_owned();
        Self::Copy { why }
    }

    fn method(&self) -> RejoinMethod {
        let rewind = |what, why| RejoinMethod::Rewind { what, why };
        match self {
            Self::Attach => RejoinMethod::Attach,
            Self::Reset => rewind(RESET, "it has no data".to_owned()),
            Self::TakeBack(found) => {
                let why = format!("only they have {}, which changed no data", found.own);
                rewind(REWIND, why)
            }
            Self::Advance { why, .. } => rewind(REWIND, why.clone()),
            Self::Copy { why } => RejoinMethod::copy(why),
        }
    }
}

impl Diagnosis {
    /// Nothing of the instance has been set aside.
    fn new(data: OwnData, remedy: Remedy) -> Self {
        Self {
            data,
            set_aside: SetAside::Due,
            remedy,
        }
    }

    /// The primary has all of its transactions.
    fn shared(found: &Comparison, remedy: Remedy) -> Self {
        let lacks_writes = found.rejoin == Rejoin::Behind;
        Self::new(
            OwnData::Covered(Coverage::Position { lacks_writes }),
            remedy,
        )
    }

    /// Its GTIDs do not describe its data, so no tail can have all its own writes.
    fn not_compared(why: &str, set_aside: SetAside) -> Self {
        Self {
            data: OwnData::NotCompared {
                why: why.to_owned(),
            },
            set_aside,
            remedy: Remedy::copy(why),
        }
    }
}

/// Each of these describes one state in which `replica.rs` can find an instance.
impl Choice<'_> {
    pub(super) fn with_shared_history(&self, found: &Comparison) -> Next<Step> {
        // The receiver has stopped again at once. The next observation shows why.
        let has_tried = self
            .attempt
            .count(|step| matches!(step, Step::Attach { .. }))
            > 0;
        // It is a reader only for the sake of a copy, and is about to become a member. If it
        // received a waiting commit now, it would never acknowledge that.
        let is_returning = self.facts.is_reader() && self.facts.notes.needs_copy.is_some();
        if has_tried || is_returning {
            return Next::Reached(self.facts.notes.rejoin.proof());
        }
        self.decide(Diagnosis::shared(found, Remedy::Attach))
    }

    /// `found` is None if the instance has nothing in common with its primary.
    pub(super) fn with_own_transactions(&self, found: Option<Comparison>) -> Next<Step> {
        if self.has_no_data() {
            return self.decide(Diagnosis::new(OwnData::Empty, Remedy::Reset));
        }
        self.decide(self.errant(found))
    }

    fn errant(&self, found: Option<Comparison>) -> Diagnosis {
        let (facts, theirs) = (self.facts, &self.theirs.status);
        let why = "it has no transaction in common with the primary";
        // The epochs in its data could be those of another cluster, so the journal must agree.
        let is_own = facts.notes.role.is_some() && facts.own.lineage.epoch().is_some();
        if !is_own && found.as_ref().is_none_or(|found| found.fork.is_empty()) {
            let why = why.to_owned();
            return Diagnosis::new(OwnData::Foreign { why }, Remedy::Attach);
        }
        let key = TailKey::of(&facts.own, found.as_ref());
        let tail = facts.tail.as_ref().filter(|(saved, _)| *saved == key);
        let tail = tail.map(|(_, tail)| tail);
        let which = match &found {
            Some(found) if !found.fork.is_empty() => {
                format!("after {} and up to {}", found.fork, key.own)
            }
            Some(_) | None => format!("up to {}", key.own),
        };
        let set_aside = tail.map_or(SetAside::Due, |tail| self.set_aside(tail, &which));
        let is_harmless = tail.is_some_and(Tail::is_harmless);
        // Data of another history have no position in this one, whatever their transactions have
        // changed.
        let is_related = |found: &Comparison| !found.fork.is_empty() || !is_harmless;
        let Some(found) = found.filter(is_related) else {
            return Diagnosis::not_compared(why, set_aside);
        };
        let writes = match tail.filter(|tail| tail.is_complete) {
            Some(tail) => grammar::counted(tail.transactions, "errant transaction").to_string(),
            None => "errant transactions".to_owned(),
        };
        let data = OwnData::Extra {
            writes: format!("{writes} ({which})"),
            lacks_writes: theirs.data().gtids.count() > found.fork.count(),
        };
        // A rewind takes back only GTIDs. It neither removes rows nor fills a gap.
        let remedy = match is_harmless {
            true => Remedy::TakeBack(found),
            false => Remedy::copy("its errant transactions have taken the place of the primary's"),
        };
        Diagnosis {
            data,
            set_aside,
            remedy,
        }
    }

    fn set_aside(&self, tail: &Tail, which: &str) -> SetAside {
        let saved = tail.path.clone().map(|path| SavedWrites {
            what: format!(
                "{} {which}",
                grammar::counted(tail.transactions, "transaction")
            ),
            bytes: tail.bytes,
            path,
        });
        if !tail.is_complete {
            let why = "its binary logs no longer have them all, or are encrypted";
            self.in_old_data(saved, why)
        } else if tail.changes == 0 {
            SetAside::Harmless
        } else {
            saved.map_or(SetAside::Counted, SetAside::Saved)
        }
    }

    /// For writes that no binary log has.
    fn in_old_data(&self, saved: Option<SavedWrites>, why: &'static str) -> SetAside {
        let place = OLD_DATA;
        match self.facts.settings.copy_method.keeps_old_data() {
            true => SetAside::ByReplacement { place, saved },
            false => SetAside::Impossible { why },
        }
    }

    /// For an operator's order, which the machine hears of with any diagnosis, and for half a copy.
    pub(super) fn without_comparison(&self) -> Next<Step> {
        if !self.facts.has_unfinished_copy() {
            let why = "its data are given up";
            return self.decide(Diagnosis::not_compared(why, SetAside::Due));
        }
        let why = "an earlier copy of all data was interrupted";
        let data = OwnData::BadCopy {
            why: why.to_owned(),
        };
        self.decide(Diagnosis::new(data, Remedy::copy(why)))
    }

    pub(super) fn with_lost_transactions(&self) -> Next<Step> {
        let (here, primary) = (&self.facts.settings.endpoint, self.primary);
        let finding = needs_operator(&format!(
            "the primary {primary} has lost transactions that it wrote itself, so {here} keeps its data and does not \
             replicate from it"
        ));
        let data = OwnData::LostByPrimary { finding };
        self.decide(Diagnosis::new(data, Remedy::Attach))
    }

    pub(super) fn with_purged_logs(&self, found: &Comparison) -> Next<Step> {
        // Promise 11: its old data are what a delayed replica is kept for.
        if self
            .facts
            .replica()
            .is_some_and(|replica| replica.delay_s > 0)
        {
            return Next::Blocked(format!(
                "the primary {} has purged binary logs that this delayed replica needs. Once you can do without its old \
                 data, run {RESEED}, and set the delay again",
                self.primary
            ));
        }
        if !self.facts.notes.may_be_importing {
            let why = "the primary has purged binary logs that this instance needs";
            return self.decide(Diagnosis::shared(found, Remedy::copy(why)));
        }
        Next::Blocked(format!(
            "the primary {} has transactions that are in no binary log, as during an import, and a copy made now \
             could miss the rest of the import. Once the import has ended, run `STOP REPLICA` on {}, and the agent \
             copies all data",
            self.primary, self.facts.settings.endpoint
        ))
    }

    pub(super) fn with_suspicion(&self, suspicion: &Suspicion) -> Next<Step> {
        let facts = self.facts;
        let why = match suspicion {
            Suspicion::Filtered(filter) => format!("its filter {filter} left transactions out"),
            Suspicion::Shrunk => "somebody has reset its GTID set".to_owned(),
            Suspicion::LogClosed => "it had turned its binary log off".to_owned(),
            Suspicion::NoPositionTable => "it has lost the table mysql.gtid_slave_pos".to_owned(),
            Suspicion::BadCopy(why) => why.clone(),
        };
        let remedy = Remedy::copy(&why);
        let unlogged = self.in_old_data(None, "it may have commits that are in no binary log");
        let diagnosis = match (suspicion, facts.notes.primary_role()) {
            (Suspicion::BadCopy(_), None) => Diagnosis::new(OwnData::BadCopy { why }, remedy),
            (_, None) => Diagnosis::new(OwnData::Covered(Coverage::Replicated), remedy),
            // Each commit before the reset had reached a replica, and the logs have the later ones.
            (Suspicion::Shrunk, Some(role)) if role.acks > 0 && facts.must_keep_logs() => {
                let (place, saved) = ("the binary logs that are kept in save_dir", None);
                Diagnosis::not_compared(&why, SetAside::ByReplacement { place, saved })
            }
            (Suspicion::Shrunk | Suspicion::LogClosed, Some(_)) => {
                Diagnosis::not_compared(&why, unlogged)
            }
            // It has served as primary all the same, and its log shows what it wrote then.
            (
                Suspicion::Filtered(_) | Suspicion::NoPositionTable | Suspicion::BadCopy(_),
                Some(_),
            ) => match self.compared() {
                Some(found) if found.own.is_empty() => Diagnosis::shared(&found, remedy),
                found => Diagnosis {
                    remedy,
                    ..self.errant(found)
                },
            },
        };
        self.decide(diagnosis)
    }

    /// For a replica that differs where another replica has the primary's data.
    pub(super) fn with_other_data(&self, what: &str) -> Next<Step> {
        let set_aside = self.in_old_data(None, "no log has its own rows");
        self.decide(Diagnosis::not_compared(
            &format!("it alone differs in {what}"),
            set_aside,
        ))
    }

    pub(super) fn seed(&self) -> Next<Step> {
        let remedy = Remedy::copy("it is empty, and the primary has data");
        self.decide(Diagnosis::new(OwnData::Empty, remedy))
    }

    /// Handles a MariaDB that has applied more than its binary log shows. Positions are read from
    /// that log, so the instance would seem to lack `unlogged`, and would serve a log with a gap.
    pub(super) fn with_unlogged(&self, unlogged: &Gtids) -> Next<Step> {
        let own = &self.facts.own;
        let mut data = own.data();
        data.gtids = data.gtids.with(unlogged);
        data.written = format!("{},{unlogged}", data.written);
        let found = compare(own.dialect, &data, &self.theirs.status.data());
        let Some(found) = found.filter(|found| found.own.is_empty()) else {
            return Next::Blocked(needs_operator(&format!(
                "{} has applied transactions that are not in its binary log (up to {unlogged}), and it has \
                 transactions that {} lacks",
                self.facts.settings.endpoint, self.primary
            )));
        };
        // Both agreed when the agent attached it. Either may be wrong now, as after a restore.
        let was_attached = own
            .replica()
            .is_some_and(|link| link.user.starts_with(REPLICA_PREFIX));
        let remedy = match was_attached {
            true => Remedy::copy("its gtid_slave_pos is ahead of its binary log"),
            false => Remedy::Advance {
                to: data.gtids,
                why: format!("they lack transactions that it has applied, up to {unlogged}"),
            },
        };
        self.decide(Diagnosis::shared(&found, remedy))
    }

    /// Sets the position of an instance that has data but no GTIDs: after an interrupted rewind, or
    /// after a copy.
    pub(super) fn with_empty_log(&self) -> Next<Step> {
        let facts = self.facts;
        let rewind = self
            .attempt
            .open_intent
            .as_ref()
            .filter(|intent| intent.what == REWIND);
        let fork = rewind.and_then(|intent| Gtids::read(facts.own.dialect, &intent.detail));
        // A copy that has replicated since is beyond the position in its file.
        let copied = facts
            .copy
            .copied_up_to
            .as_ref()
            .map(|copied| match facts.own.replica() {
                Some(_) => copied.with(&facts.own.replication.follows_from),
                None => copied.clone(),
            });
        match fork.or(copied) {
            Some(gtids) => take(Step::SetPosition(gtids)),
            None => Next::Blocked(format!(
                "{} has data but an empty binary log, so its position is not known. Set gtid_binlog_state and \
                 gtid_slave_pos (gtid_purged in MySQL) to the position of its data, or run {RESEED}",
                facts.settings.endpoint
            )),
        }
    }
}

/// These ask the machine, and plan what it allows.
impl Choice<'_> {
    fn decide(&self, diagnosis: Diagnosis) -> Next<Step> {
        let (facts, remedy) = (self.facts, diagnosis.remedy);
        let is_ordered = facts.must_rebuild(self.epoch);
        let failure = facts.copy.failure.as_ref();
        let failure = failure.filter(|_| matches!(remedy, Remedy::Copy { .. }));
        let decision = rejoin::decide(&RejoinEvidence {
            here: &facts.settings.endpoint,
            primary: self.primary,
            epoch: self.epoch,
            goal: self.goal_age(),
            is_ordered,
            was_primary: facts.was_primary(),
            data: diagnosis.data,
            set_aside: diagnosis.set_aside,
            method: remedy.method(),
            on_diverged: facts.settings.on_diverged,
            acknowledging: self.acknowledging(),
            failed_copy: failure.map(ToString::to_string),
        });
        match decision {
            RejoinDecision::Wait(why) => Next::NotYet(why),
            RejoinDecision::Block(why) => Next::Blocked(why),
            RejoinDecision::SetAside => {
                // With `on_diverged = "block"` the step only counts the transactions.
                let saves = facts.settings.on_diverged == OnDiverged::SaveAndResync;
                let room = facts.room.for_tail.clone().filter(|_| saves);
                let step = Step::SaveTail(self.epoch, self.compared());
                Next::Take(Planned::new(StepKind::Role, step).needing(room))
            }
            // A copy that could not begin is not asked for, because the replica would leave for
            // nothing.
            RejoinDecision::AskToLeave => {
                let asking = Planned::new(StepKind::Routine, Step::AskForCopy(self.copy_need()));
                Next::Take(asking.needing(self.needs_of_copy()))
            }
            RejoinDecision::Attach(permission) => {
                let (epoch, primary) = (self.epoch, self.primary.clone());
                Next::Take(permission.plan(|permit| Step::Attach {
                    epoch,
                    primary,
                    permit,
                }))
            }
            RejoinDecision::Rewind(permission) => self.rewind(permission, remedy),
            RejoinDecision::Copy(permission) => {
                let copy = permission
                    .with_detail(facts.own.values.text("datadir"))
                    .retrying(self.attempt.open_intent.as_ref())
                    .plan(|permit| Step::Copy(self.primary.clone(), permit));
                Next::Take(copy.needing(self.needs_of_copy()))
            }
        }
    }

    fn goal_age(&self) -> GoalAge {
        let recorded = |status: &Status| status.lineage.epoch().map(Epoch);
        match recorded(&self.facts.own) {
            // A new server has nothing to lose, and could never record an epoch that a dump has
            // brought to the primary from another cluster.
            None if self.has_no_data() => GoalAge::Current,
            own => GoalAge::of(self.epoch, own, recorded(&self.theirs.status)),
        }
    }

    /// Whether the instance is known to have no schema except the agent's own.
    fn has_no_data(&self) -> bool {
        let schemas = self.facts.schemas.as_ref();
        schemas.is_some_and(|all| all.iter().all(|schema| schema == SCHEMA))
    }

    fn copy_need(&self) -> CopyNeed {
        match self.facts.acknowledges_to(self.primary) {
            true => CopyNeed::Soon,
            false => CopyNeed::ToFollow,
        }
    }

    fn acknowledging(&self) -> Acknowledging {
        let facts = self.facts;
        let noted = facts.notes.needs_copy;
        if !facts.settings.can_be_reader || facts.is_reader() {
            Acknowledging::NotNeeded
        } else if noted == Some(self.copy_need()) || noted == Some(CopyNeed::ToFollow) {
            Acknowledging::AskedToLeave
        } else {
            Acknowledging::MayBeNeeded
        }
    }

    fn needs_of_copy(&self) -> Vec<Precondition> {
        let facts = self.facts;
        let mut needs = Vec::new();
        if facts.settings.copy_method == CopyMethod::ClonePlugin {
            let theirs = &self.theirs.status;
            needs.extend(not_older(&facts.settings.endpoint, &facts.own, theirs));
            needs.extend(not_older(self.primary, theirs, &facts.own));
        }
        if facts.must_keep_logs() {
            needs.extend(facts.room.for_logs.clone());
        }
        needs.extend(facts.room.for_copy.clone());
        needs
    }

    fn rewind(&self, permission: RejoinPermission, remedy: Remedy) -> Next<Step> {
        let gtids = match remedy {
            Remedy::Reset => return Next::Take(permission.plan(Step::Reset)),
            Remedy::TakeBack(found) => match self.before_take_back(&found) {
                Some(step) => return take(step),
                None => found.fork,
            },
            Remedy::Advance { to, .. } => to,
            Remedy::Attach | Remedy::Copy { .. } => {
                unreachable!("the driver has offered no rewind")
            }
        };
        let permission = permission.with_detail(&gtids);
        let rewind = permission.plan(|permit| Step::Rewind(gtids, permit));
        Next::Take(rewind.needing(self.facts.room.for_logs.clone()))
    }

    /// A step that prepares the rewind, or makes it unnecessary.
    fn before_take_back(&self, found: &Comparison) -> Option<Step> {
        let own = &self.facts.own;
        let theirs = &self.theirs.status;
        // The rows of epochs that ended before they reached a replica.
        let oldest = theirs.lineage.changes().last().map(|change| change.epoch);
        let epochs = own.lineage.changes().iter().map(|change| change.epoch);
        if let Some(epoch) = epochs
            .filter(|epoch| Some(*epoch) > oldest)
            .find(|epoch| !theirs.lineage.has(*epoch))
        {
            return Some(Step::DeleteEpoch(epoch));
        }
        // This keeps the binary logs. It is impossible while commits wait for this very replica.
        let can_commit = !theirs.semi.enabled || theirs.semi.clients >= theirs.semi.count;
        // The primary may have used one of these GTIDs again, for a transaction that the replica
        // would then skip.
        let are_unused = found.own.without(&theirs.data().gtids) == found.own;
        if let Some(each) = found
            .own
            .each(EMPTY_COMMITS_MAX)
            .filter(|_| can_commit && are_unused)
        {
            return Some(Step::CommitEmpty(self.primary.clone(), each));
        }
        let replica = own.replica()?;
        if replica.has_receiver() {
            return Some(Step::StopReceiver);
        }
        replica.applies.then_some(Step::StopApplier)
    }
}

/// MySQL clones only within one release series, so neither end may be older than the other.
fn not_older(instance: &Endpoint, found: &Status, other: &Status) -> Option<Precondition> {
    let version = |status: &Status| StoreVersion::parse(status.values.text("version"));
    Some(Precondition::Version {
        instance: instance.clone(),
        at_least: version(other)?,
        found: version(found),
    })
}
