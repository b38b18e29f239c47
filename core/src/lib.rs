//! The pure domain of Tenure: the stored state, the commands that change it, and its invariants.
//!
//! Nothing here reads a clock, does IO, spawns, draws randomness or iterates in an unordered way.
//! So every server that applies the same entries ends in the same state, and a test can simulate
//! years in a second. Time, ids and randomness are arguments. The lints below and `clippy.toml`
//! beside this crate enforce this.
//!
//! Start at [`State`]: [`State::apply`] is the only way to change it.
#![deny(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::disallowed_macros,
    clippy::float_arithmetic,
    clippy::arithmetic_side_effects,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants,
    clippy::too_many_lines
)]

pub mod access;
pub mod adoption;
pub mod agent;
mod apply;
mod assignment;
mod automation;
pub mod buckets;
mod cause;
mod change;
mod client;
mod command;
pub mod controller;
pub mod copies;
mod counting;
mod data_bound;
pub mod decision;
mod delivery;
mod departure;
mod digest;
mod era;
mod event;
mod history;
mod id;
mod instance;
mod instance_facts;
pub mod invariants;
mod key;
pub mod lease;
pub mod limits;
mod mode;
mod name;
mod node;
mod orders;
mod outcome;
mod pause;
mod pin;
mod planner;
mod policy;
mod position;
pub mod protocol;
mod reason;
mod receipt;
mod record;
pub mod recovery;
mod reject;
mod report;
mod restores;
mod returned;
mod rules;
mod runbook;
mod self_tests;
mod server;
mod service;
mod session;
mod settings;
mod state;
mod status;
pub mod stopping;
pub mod store;
mod stored;
pub mod story;
mod subject;
pub mod summary;
mod text;
mod time;
mod view;
mod violation;
pub mod vouching;
mod watch;
pub mod wording;
pub mod zones;

pub use apply::{Restore, RestoredIdentities};
pub use assignment::{Assignment, DataIdentity, LeaseLimit, Membership};
pub use automation::{Automation, ControlLoss};
pub use cause::Cause;
pub use client::{ClientRecord, RequestId};
pub use command::{Command, Envelope};
pub use data_bound::{DataBound, DataBounds};
pub use delivery::Delivery;
pub use digest::Digest;
pub use event::{Applied, Event};
pub use history::{HistoryEntry, HistoryEvent};
pub use id::{
    ClientId, DataId, Epoch, Era, InEra, Incarnation, LogIndex, Loss, Member, NodeId, Revision,
    ServerId,
};
pub use instance::{Health, Instance, InstanceRole, Report};
pub use instance_facts::{
    AckControl, AgentFacts, BarrierKind, CopyNeed, InstanceFacts, MemoryLimit, OptOut,
    ProgramLease, TestWrite, Unfit, Unmanaged,
};
pub use key::Key;
pub use mode::{Mode, ModeError, Permission};
pub use name::{HookName, NameError, NodeName, ServiceName, UserName, Zone};
pub use node::{Lifecycle, NodeRecord, NodeRef, Replacement};
pub use orders::{
    CopyOrder, OrderKind, OrderProgress, OrderReport, Source, StorageNodeStatus, StoredCopy,
};
pub use outcome::{Created, Done, Outcome};
pub use pause::{Pause, PauseKind, Scope};
pub use pin::{Pin, PinKind};
pub use planner::balance::{Move, balance};
pub use planner::topology::{
    self, Topology, TopologyInstance, TopologyNode, TopologyPlan, TopologyService, TopologyStep,
};
pub use policy::{CopiesPolicy, PeersPolicy, Policy, PolicyError, PrimaryPolicy, ServiceKind};
pub use position::{Ancestor, Comparison, HistoryId, Position};
pub use receipt::{
    Account, Completeness, Considered, FenceProof, Ground, Phase, Receipt, Timeline,
};
pub use record::Record;
pub use recovery::membership_record::MembershipRecord;
pub use recovery::memory::{Ballot, HighWaterMark};
pub use reject::{Detail, Reject, RejectCode, RejectValues};
pub use returned::{Rejoin, Returned};
pub use rules::Ask;
pub use runbook::RunbookCode;
pub use self_tests::{Fault, FaultKind, ProxyStatus, SelfTests};
pub use server::{ServerRecord, ServerStatus};
pub use service::Service;
pub use session::{
    DesiredRole, Directive, Grant, Heartbeat, InstanceStatus, PledgeRequest, Pledger, Presence,
    PrimaryState, RebuildAnswer, Surveyed, Writes,
};
pub use settings::{Settings, SharedTable, SharedTables};
pub use state::State;
pub use status::{DiskUsage, Finding, LogState, Problem, Severity};
pub use store::ReplicaKind;
pub use subject::Subject;
pub use text::{Attributes, Endpoint, Note, TextError};
pub use time::{Millis, Moment, Period, PeriodError, Timestamp};
pub use view::{Filter, RecordKind};
pub use watch::{Compacted, EventBatch, Ring};
