//! The facts of a report on which the leader, the proxies and the other parts of Tenure decide.
//!
//! Apart from the position, everything that the leader needs to know about an instance is a typed
//! field of its report. Tenure bases no decision on a free-form attribute.

use crate::records::{LeftBehind, Sameness};
use crate::values::{Endpoint, Epoch, Millis, Note};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What an agent knows of its instance beyond health, role and position. None means that the agent
/// has not said it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cbor(map)]
#[rustfmt::skip]
pub struct InstanceFacts {
    /// The version of the store, such as `8.4.3-log`.
    #[n(0)] pub version: Option<Note>,
    /// The load, in any unit that all instances of the service share. Less is better.
    #[n(1)] pub load: Option<u32>,
    /// As replica: the store's own estimate of its lag. It counts until the leader has measured
    /// one.
    #[n(2)] pub apply_lag: Option<Millis>,
    /// Whether the store's own state forbids a promotion, as `replica-priority 0` does in Redis.
    #[n(3)] pub never_primary: bool,
    /// What would fail if the instance had to take over. The report's note has the details.
    #[n(4)] pub unfit: Option<Unfit>,
    /// The store's limit on memory, if it has one.
    #[n(5)] pub memory: Option<MemoryLimit>,
    /// A digest of who may log in, if the store does not replicate that.
    #[n(6)] pub logins: Option<Note>,
    /// The latest test write that the instance's data contain.
    #[n(7)] pub test_write: Option<TestWrite>,
    /// What the agent has found at an instance that has had no role yet.
    #[n(8)] pub unmanaged: Option<Unmanaged>,
    /// Something that an operator should change, although the instance may serve.
    #[n(9)] pub warning: Option<Note>,
    /// The agent's latest destructive act. Each new value enters the cluster's history.
    #[n(10)] pub destroyed: Option<Note>,
    /// The address that clients get in place of the instance's endpoint, while it is primary.
    #[n(11)] pub published: Option<Endpoint>,
    /// What a durable proxy must do before it passes a reply of this instance on.
    #[n(12)] pub barrier: BarrierKind,
    /// Whether only its own agent can stop the instance. It may then serve on after its lease has
    /// ended.
    #[n(13)] pub needs_agent: bool,
    /// Whether the instance has stopped, and never serves again in this incarnation.
    #[n(14)] pub ended: bool,
    /// Whether the program of a stateless instance has given up its role on purpose.
    #[n(15)] pub resigned: bool,
    /// The node's agent. The node's first instance reports it, and those for which it may vouch.
    #[n(16)] pub agent: Option<AgentFacts>,
    /// Whether an agent or the client library has made this report. An operator makes those of a
    /// manual service.
    #[n(17)] pub from_agent: bool,
    /// Whether the store is configured to keep nothing on disk, so that it is expected to be empty
    /// after a restart.
    #[cbor(n(18), default)] pub is_volatile: bool,
    /// The setting behind `never_primary`. None if the instance's data are the reason.
    #[n(19)] pub opt_out: Option<OptOut>,
    /// What the driver can do about the acknowledgements of a replica that must not take over. None
    /// if nothing.
    #[n(20)] pub ack_control: Option<AckControl>,
    /// Whether the leader has found the replica's data to be older than the policy `max_lag`
    /// allows, or its agent has found them to differ. It then gets no reads.
    #[cbor(n(21), default)] pub lags: bool,
    /// What a program has done with its latest lease. None for any other instance. A program takes
    /// a pause as the request to stop, and keeps its lease until it has.
    #[n(22)] pub program: Option<ProgramLease>,
    /// Whether this storage node makes the writes for its callers. Applications must then leave the
    /// catalog alone.
    #[cbor(n(23), default)] pub is_gateway: bool,
    /// Whether this primary may have confirmed writes that no replica will ever get. No replica is
    /// proven complete then.
    #[cbor(n(24), default)] pub wrote_alone: bool,
    /// Whether a full copy must replace the replica's data. Only a store with
    /// [`AckControl::PerReplica`] says so, and it begins the copy only as a reader.
    #[n(25)] pub needs_copy: Option<CopyNeed>,
    /// For how many replicas the store can wait at most. None if there is no such limit.
    #[n(26)] pub acks_max: Option<u32>,
    /// Whether its driver controls a database, which `tenure service leave` can give back.
    #[cbor(n(27), default)] pub is_database: bool,
    /// Whether the store has restarted from a file to which it had failed to write, and has had no
    /// role since. The log does not store this.
    #[serde(skip)]
    #[cbor(skip)] pub is_cut_short: bool,
    /// What a move of the primary would lose. None if nothing.
    #[n(28)] pub left_behind: Option<LeftBehind>,
    /// A number that changes with each restart of a database.
    #[n(29)] pub run: Option<u64>,
    /// What a restart would do, if the store's files differ from the settings with which it runs.
    #[n(30)] pub restart: Option<RestartNeed>,
    /// Why the agent itself has stopped this primary. The log does not store this.
    #[serde(skip)]
    #[cbor(skip)] pub stopped_for: Option<StopReason>,
    /// How a replica's data compare with its primary's. None if its agent does not compare them.
    #[n(31)] pub sameness: Option<Box<Sameness>>,
    /// The sessions whose transactions have not ended in time for the switchover that is under way.
    /// The log does not store this.
    #[serde(skip)]
    #[cbor(skip)] pub in_the_way: Option<Note>,
    /// Why a peer or a storage node of unknown health cannot be serving. Only the leader sets this.
    #[n(32)] pub ruled_out: Option<RuledOut>,
}

/// Why an instance of unknown health gets no requests, even if no other instance serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum RuledOut {
    /// It has never served, or did not serve when its health was last known.
    #[n(0)] NotServing,
    /// Its agent runs, but no longer reports it.
    #[n(1)] Unlisted,
}

/// What a restart would do to a database whose settings have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum RestartNeed {
    /// It would put the new settings in force.
    #[n(0)] Pending,
    /// The same, but the primary must restart in its role first, because no replica may run with
    /// less than its primary.
    #[n(1)] PrimaryFirst,
    /// The store would not start again.
    #[n(2)] WouldFail,
}

/// Why an agent has stopped its primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum StopReason {
    /// Its lease had run out, and the store's fence is a restart.
    #[n(0)] Lease,
    /// An operator had ordered a restart.
    #[n(1)] Restart,
}

/// How urgently a replica needs a full copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum CopyNeed {
    /// It can still acknowledge writes, so the copy waits until the primary can do without it.
    #[n(0)] Soon,
    /// It cannot replicate before the copy, so nothing is gained by waiting.
    #[n(1)] ToFollow,
}

/// What a program has done with its latest lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum ProgramLease {
    /// It has finished its work and let go, or never had a lease.
    #[n(0)] Released,
    /// It has not let go. The lease may have run out all the same.
    #[n(1)] Kept,
}

/// A setting of the store by which an operator keeps an instance from becoming primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[rustfmt::skip]
pub enum OptOut {
    /// `replica-priority` is 0.
    #[n(0)] PriorityZero,
    /// The replica applies each write only after this delay.
    #[n(1)] Delayed(#[n(0)] Millis),
}

/// How a store keeps a write from being stranded on a replica that must not take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum AckControl {
    /// Such a replica can follow without acknowledging, as in MySQL.
    #[n(0)] PerReplica,
    /// Every replica acknowledges, as in Redis. But a primary with too few replicas refuses each
    /// write, so that the successor can catch up from an interim primary that takes none.
    #[n(1)] RefusesWrites,
}

/// What would fail if an instance had to take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
#[rustfmt::skip]
pub enum Unfit {
    /// The agent lacks the rights to change the instance's role.
    #[n(0)] Rights,
    /// The store would refuse writes, for example because its memory or its disk is full.
    #[n(1)] Writes,
}

/// A store's limit on memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct MemoryLimit {
    /// The limit, in bytes.
    #[n(0)] pub bytes: u64,
    /// Whether the data of a replica fill the limit, so that it would evict keys as primary.
    #[n(1)] pub is_reached: bool,
}

/// Identifies a test write of a primary's agent. Later writes are greater.
///
/// Test writes are stored with the data. So they show which of two instances has the later data,
/// even after a restart has taken their positions away. They are too rare to prove that nothing is
/// missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct TestWrite {
    /// The epoch of the primary that made the write.
    #[n(0)] pub epoch: Epoch,
    /// A number that grows with each test write of that primary.
    #[n(1)] pub number: u64,
}

/// The state of an instance before its first role. Somebody may have set up its replication by
/// hand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct Unmanaged {
    /// Whether the instance has any data of an application. A driver that cannot tell says true.
    #[n(0)] pub has_data: bool,
    /// How many replicas are attached to the instance.
    #[n(1)] pub attached: u32,
    /// Whether the instance receives writes from a primary.
    #[n(2)] pub follows: bool,
    /// The latest epoch that the data record, if the store keeps its epochs there and Tenure has
    /// managed these data before.
    #[n(3)] pub recorded_epoch: Option<Epoch>,
    /// For how many replicas the instance's writes wait already. An adoption keeps that number.
    #[cbor(n(4), default)] pub waits_for: u32,
}

/// What a durable proxy must do before it passes a primary's reply on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "kind", content = "driver", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum BarrierKind {
    /// Nobody has said it. A durable proxy serves no client then.
    #[default]
    #[n(0)] Unknown,
    /// Nothing: the proxy has no barrier for this store. MySQL, for one, replies only after a
    /// replica has the write.
    #[n(1)] None,
    /// The proxy must wait for a barrier of the driver with this name.
    #[n(2)] Driver(#[n(0)] Note),
}

/// What an agent says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[rustfmt::skip]
pub struct AgentFacts {
    /// The agent's version.
    #[n(0)] pub version: Note,
    /// The highest feature level that the agent supports.
    #[n(1)] pub feature_level: u32,
    /// The address at which other agents ask for pledges.
    #[n(2)] pub pledges: Option<Endpoint>,
}

impl InstanceFacts {
    /// Whether there is a fact that the log takes only from feature level 2 on.
    pub(crate) fn need_level_2(&self) -> bool {
        self.left_behind.is_some()
            || self.run.is_some()
            || self.restart.is_some()
            || self.sameness.is_some()
            || self.ruled_out.is_some()
    }

    /// In what this replica is known to differ from its primary.
    #[must_use]
    pub fn difference(&self) -> Option<&Note> {
        self.sameness.as_ref()?.differs.as_ref()
    }

    /// The highest feature level that the agent supports, if this is the instance whose reports
    /// carry it.
    pub(crate) fn feature_level(&self) -> Option<u32> {
        Some(self.agent.as_ref()?.feature_level)
    }
}
