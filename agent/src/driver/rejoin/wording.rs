//! The sentences of a rejoin, which are the same for every store.

use tenure_core::records::Rejoin;
use tenure_core::values::grammar::size;

use super::evidence::{Coverage, OwnData, RejoinEvidence, RejoinMethod, SavedWrites};
use super::permit::Comparison;

/// The act of a copy, as the journal and the history name it.
pub const COPY: &str = "replacing all its data";
/// The command by which an operator gives up the data of one replica.
pub const RESEED: &str =
    "`tenure service reseed SERVICE --from PRIMARY --only REPLICA --accept-loss`";

pub(super) const ORDERED: &str = "an operator has ordered it";
pub(super) const HAS_EXTRA: &str = "it has writes that the primary lacks";
pub(super) const NO_DATA: &str = "it has no data";
pub(super) const HARMLESS: &str = "its extra writes changed no data";
pub(super) const NOTHING_TO_SAVE: &str =
    "nothing was saved, because the writes in its logs changed no data";

/// Adds the remedy to a finding that keeps an instance from following.
#[must_use]
pub fn needs_operator(finding: &str) -> String {
    format!("{finding}. Save what you need, then run {RESEED}")
}

pub(super) fn blocked(finding: &str) -> String {
    let blocked = needs_operator(&format!("{finding}, and on_diverged is \"block\""));
    format!("{blocked}, or set on_diverged = \"save-and-resync\"")
}

pub(super) fn outdated(evidence: &RejoinEvidence<'_>) -> String {
    let RejoinEvidence { primary, epoch, .. } = evidence;
    format!(
        "waiting to hear from the servers, because {primary} is the primary of a later epoch than {epoch}"
    )
}

pub(super) fn extra(evidence: &RejoinEvidence<'_>, writes: &str) -> String {
    let RejoinEvidence { here, primary, .. } = evidence;
    format!("{here} has {writes} that the primary {primary} lacks")
}

pub(super) fn not_compared(evidence: &RejoinEvidence<'_>, why: &str) -> String {
    let RejoinEvidence { here, primary, .. } = evidence;
    format!(
        "{here} has data that could not be compared with those of the primary {primary}, because {why}"
    )
}

pub(super) fn foreign(evidence: &RejoinEvidence<'_>, why: &str) -> String {
    let RejoinEvidence { here, primary, .. } = evidence;
    format!("{here} keeps its data and does not replicate from {primary}, because {why}")
}

pub(super) fn needs_copy(why: &str) -> String {
    format!("this instance needs a copy of all data, because {why}")
}

pub(super) fn leaving(why: &str) -> String {
    let need = needs_copy(why);
    format!("{need}. The copy begins once the primary can do without its acknowledgements")
}

pub(super) fn failed(error: &str) -> String {
    format!("the latest copy failed, and the agent will try again ({error})")
}

pub(super) fn copied(why: &str) -> String {
    format!("all data was copied from the primary, because {why}")
}

pub(super) fn covered(coverage: Coverage, method: &RejoinMethod) -> Comparison {
    const NO_EXTRA: &str = "the primary's history covers its position";
    let (rejoin, remark) = match coverage {
        Coverage::Position { lacks_writes: true } => (Rejoin::Behind, NO_EXTRA),
        Coverage::Position { .. } => (Rejoin::Identical, NO_EXTRA),
        Coverage::Contents => (Rejoin::Identical, "the primary has exactly the same data"),
        Coverage::Replicated => (Rejoin::Behind, "it was a replica before"),
    };
    match method {
        RejoinMethod::Copy { why } => Comparison::new(rejoin, copied(why)),
        RejoinMethod::Attach | RejoinMethod::Rewind { .. } => Comparison::new(rejoin, remark),
    }
}

pub(super) fn saved(saved: &SavedWrites, rejoin: Rejoin) -> String {
    let (what, size, path) = (&saved.what, size(saved.bytes), saved.path.display());
    if rejoin == Rejoin::NotCompared {
        return format!(
            "its data could not be compared with the primary's, so {what} ({size}) had to be saved to {path}"
        );
    }
    format!("{what} ({size}) saved to {path}")
}

pub(super) fn kept(place: &str, some: Option<&SavedWrites>, data: &OwnData) -> String {
    match (some, data) {
        (Some(some), _) => {
            let some = saved(some, Rejoin::Diverged);
            format!("{some}; the others are only in {place}")
        }
        (None, OwnData::NotCompared { why }) => {
            format!("{}; any writes of its own are only in {place}", copied(why))
        }
        (None, _) => format!("its extra writes could not be saved, and are only in {place}"),
    }
}
