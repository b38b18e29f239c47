//! Rejects: commands that were committed but changed nothing, with the reason as data.

mod detail;

pub use detail::Detail;

use crate::access::Denied;
use crate::records::Subject;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal;)*) => {
        /// Why a command was rejected. The numbers are part of the format on disk; the wire has the
        /// names.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[derive(Encode, Decode)]
        #[serde(rename_all = "snake_case")]
        #[cbor(index_only)]
        pub enum RejectCode {
            $($(#[$doc])* #[n($number)] $name = $number,)*
        }

        impl RejectCode {
            /// Every code.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

codes! {
    /// Something that the command names does not exist.
    NotFound = 1;
    /// What the command would add exists already.
    AlreadyExists = 2;
    /// The record changed since the caller read it. Read it again before you retry.
    Changed = 3;
    /// The service is at another epoch than the caller expected.
    WrongEpoch = 4;
    /// The node is in another incarnation than the command names.
    WrongIncarnation = 5;
    /// A value is out of its range or contradicts another.
    Invalid = 6;
    /// The command would exceed a limit of the cluster.
    LimitReached = 7;
    /// The lifecycle does not allow this step.
    TransitionNotAllowed = 8;
    /// The node still has instances.
    NodeHasInstances = 9;
    /// The node is the primary of a service.
    NodeHoldsPrimary = 10;
    /// The node takes no new roles or instances.
    NodeNotPlaceable = 11;
    /// An operator pinned the node down.
    NodePinnedDown = 12;
    /// The service still has instances.
    ServiceHasInstances = 13;
    /// The instance is the primary.
    InstanceIsPrimary = 14;
    /// The service has no primary by its kind.
    NotAPrimaryService = 15;
    /// The kind of a service never changes.
    KindIsFixed = 16;
    /// The candidate is not known to hold every acknowledged write.
    NotInSync = 17;
    /// The candidate is primary already.
    AlreadyPrimary = 18;
    /// The candidate's preference is 0: never.
    NeverPrimary = 19;
    /// The in-sync set is not made of instances, or lacks the primary.
    BadInSyncSet = 20;
    /// The server's id belonged to a removed server.
    ServerIdUsed = 21;
    /// The server's data directory is not the one that it was bound to.
    DirectoryMismatch = 22;
    /// The client is not registered, or its registration was dropped. So it is unknown whether an
    /// earlier try was applied.
    UnknownClient = 23;
    /// The client has confirmed already that this request was answered.
    RequestSettled = 24;
    /// Too many requests of this client are under way.
    RequestWindowFull = 25;
    /// Not every server understands this command yet.
    FeatureLevelTooLow = 26;
    /// Batches do not nest, and registrations do not come in batches.
    NotInBatch = 27;
    /// The policy forbids losing acknowledged writes.
    LossForbidden = 28;
    /// The change has no valid fence proof.
    NotFenced = 29;
    /// The survey does not prove that the candidate holds every acknowledged write.
    NotProven = 30;
    /// Agents manage the service. A manual command may not change its primary or its members.
    KeptByAgents = 31;
    /// Items would be left with too few fresh copies; the detail names the first of them.
    CopiesNeeded = 32;
    /// Copies on the node are still known.
    StorageNodeHasCopies = 33;
    /// The service still has items.
    ServiceHasItems = 34;
    /// The service does not store copies of items by its kind.
    NotACopiesService = 35;
    /// Another agent reports for the node already. The leader answers with this code; nothing was
    /// committed.
    NodeIsHeard = 36;
    /// The caller may not do this; the detail says why.
    NotAllowed = 37;
    /// Another instance has this endpoint.
    EndpointInUse = 38;
    /// The log has lost decisions on this service, and does not know its present state yet.
    Recovering = 40;
}

/// Why a committed command changed nothing, with the values that disagree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[must_use]
#[rustfmt::skip]
pub struct Reject {
    /// The kind of reason, for programs to match on.
    #[n(0)] pub code: RejectCode,
    /// The facts. They are boxed to keep every `Result` small.
    #[n(1)] pub values: Box<RejectValues>,
}

/// The facts of a reject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct RejectValues {
    /// What the reject is about.
    #[n(0)] pub subject: Subject,
    /// The value that the caller expected, or the limit.
    #[n(1)] pub expected: Option<u64>,
    /// The actual value.
    #[n(2)] pub actual: Option<u64>,
    /// What blocks the command.
    #[n(3)] pub detail: Option<Detail>,
    /// Which command of a batch was rejected, counted from 0.
    #[n(4)] pub step: Option<u64>,
}

impl Reject {
    /// A reject without further facts.
    pub fn new(code: RejectCode, subject: impl Into<Subject>) -> Self {
        let values = Box::new(RejectValues {
            subject: subject.into(),
            expected: None,
            actual: None,
            detail: None,
            step: None,
        });
        Self { code, values }
    }

    /// The reject for a caller that may not do something.
    pub fn denied(subject: impl Into<Subject>, why: Denied) -> Self {
        Self::new(RejectCode::NotAllowed, subject).detail(Detail::Denied(why))
    }

    /// Adds the two values that disagree.
    pub fn values(mut self, expected: u64, actual: u64) -> Self {
        self.values.expected = Some(expected);
        self.values.actual = Some(actual);
        self
    }

    /// Adds what blocks the command.
    pub fn detail(mut self, detail: Detail) -> Self {
        self.values.detail = Some(detail);
        self
    }

    /// Adds the place of the command in its batch.
    pub fn step(mut self, step: u64) -> Self {
        self.values.step = Some(step);
        self
    }

    /// The stored size of subject and detail, in bytes. The rest of a reject is a few numbers.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        crate::values::stored::bytes((&self.values.subject, &self.values.detail))
    }
}

impl std::error::Error for Reject {}
