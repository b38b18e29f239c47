//! The records that the state keeps of nodes, services and their primaries, and what an operator
//! has decided about them. They are plain data, and their fields' numbers are the stored format.

mod assignment;
mod automation;
mod cause;
mod data_bound;
mod delivery;
mod evidence;
mod history;
mod instance;
mod instance_facts;
mod left_behind;
mod membership_record;
mod mode;
mod node;
mod pause;
mod pin;
mod policy;
mod receipt;
mod restores;
mod returned;
mod sameness;
mod server;
mod service;
mod settings;
mod signature;
mod subject;

pub use assignment::{Assignment, DataIdentity, LeaseLimit, Membership};
pub use automation::{Automation, ControlLoss};
pub use cause::Cause;
pub use data_bound::{DataBound, DataBounds};
pub use delivery::Delivery;
pub use evidence::{Evidence, PassedOver};
pub use history::{HistoryEntry, HistoryEvent};
pub use instance::{Health, Instance, InstanceRole, Report};
pub use instance_facts::{
    AckControl, AgentFacts, BarrierKind, CopyNeed, InstanceFacts, MemoryLimit, OptOut,
    ProgramLease, RestartNeed, RuledOut, StopReason, TestWrite, Unfit, Unmanaged,
};
pub use left_behind::{Discard, DiscardError, LeftBehind, Uncarried};
pub use membership_record::MembershipRecord;
pub use mode::{Mode, ModeError, Permission};
pub use node::{Lifecycle, NodeRecord, NodeRef, ProxyRecord, Replacement};
pub use pause::{Pause, PauseKind, Scope};
pub use pin::{Pin, PinKind};
pub use policy::{CopiesPolicy, PeersPolicy, Policy, PolicyError, PrimaryPolicy, ServiceKind};
pub use receipt::{
    Account, Completeness, Considered, FenceProof, Ground, Phase, Receipt, Timeline,
};
pub use restores::{
    ASSURED_MAX, Assurances, ERAS_AHEAD_MAX, Lineage, PrimariesKnownTo, Recovery, RecoveryStage,
};
pub use returned::{Rejoin, Returned};
pub use sameness::{Sameness, Verification};
pub use server::{ServerRecord, ServerStatus};
pub use service::Service;
pub use settings::{Settings, SharedTable, SharedTables};
pub use signature::Signature;
pub use subject::Subject;

pub(crate) use history::Topic;
pub(crate) use pause::LEAVING;
pub(crate) use policy::within;
pub(crate) use signature::encoded;
