//! Every fixed delay and interval of the controller, so that a new one shows in a review. Those
//! that an operator can set are in [`Automation`](crate::records::Automation).

use crate::values::Millis;

// ----- The leader itself -----

/// Interval between ticks.
pub(crate) const TICK: Millis = Millis(20);
/// Shortest interval between two log entries about an instance's load.
pub(crate) const LOAD_EVERY: Millis = Millis(5_000);
/// A leader that handled no input for this long counts itself as stalled.
pub(crate) const LEADER_STALLED: Millis = Millis(200);
/// After a stall of this length, members have lost their connections to this server. They need time
/// to reconnect.
pub(crate) const SESSIONS_CUT_AFTER: Millis = Millis(1_000);
/// How long another server's relay of heartbeats counts as up after its last message.
pub(crate) const RELAY_FRESH: Millis = Millis(250);
/// How long a restored leader listens for the agents that it does not expect. One of them may
/// report a living leader.
pub(crate) const RESTORE_LISTENS_FOR: Millis = Millis(2_000);

// ----- Nodes -----

/// How long a peer or a storage node with this heartbeat interval keeps its requests while its
/// agent is silent. One more interval passes before the leader acts, which makes 2.5 s by default.
/// Nothing else depends on this, so a stall costs only a share of the load.
pub(crate) fn routed_in_silence(heartbeat: Millis) -> Millis {
    let in_all = Millis(heartbeat.0.saturating_mul(5) / 2).max(Millis(2_500));
    in_all.minus(heartbeat)
}

/// A receipt names a blocker that has delayed its failover by at least this long.
pub(crate) const BLOCK_NAMED_AFTER: Millis = Millis(1_000);
/// How long the leader sends a member's grants through a second server too, after one grant was
/// lost.
pub(crate) const DETOUR_FOR: Millis = Millis(10_000);
/// How long the leader reports a refused second agent.
pub(crate) const SECOND_AGENT_REPORTED_FOR: Millis = Millis(60_000);
/// How long the leader reports an old agent after its latest heartbeat.
pub(crate) const OLD_AGENT_REPORTED_FOR: Millis = Millis(60_000);
/// How long the node of a process that has ended stays. A supervisor may restart the process under
/// the same name.
pub(crate) const DISMISS_AFTER_EXIT: Millis = Millis(5_000);
/// How long a silent node stays. Its process may only be cut off.
pub(crate) const DISMISS_AFTER_SILENCE: Millis = Millis(300_000);
/// How long a node stays that is drained, pinned or paused. A reboot must not undo the operator's
/// decision.
pub(crate) const DISMISS_WHILE_RESTRAINED: Millis = Millis(86_400_000);
/// How long a node must look well. An agent needs some seconds to notice a database that hangs or
/// a proxy that has stopped, so its first reports still describe the time before the patch.
pub(crate) const PATCHED_WELL_FOR: Millis = Millis(5_000);

// ----- Failovers -----

/// Delay before the leader retries after a blocker.
pub(crate) const RETRY_AFTER: Millis = Millis(500);
/// How long a survey waits for a late answer if no instance is proven complete without that answer.
pub(crate) const NEEDED_ANSWER_WITHIN: Millis = Millis(3_000);
/// How long a store may take to start after a crash.
pub(crate) const CRASH_RECOVERY: Millis = Millis(300_000);
/// The writes of every new primary fail until its replicas have attached. Probes would only delay
/// that.
pub(crate) const CUT_OFF_ASK_AFTER: Millis = Millis(300);
/// The pause after the first failover of a series. Each further one doubles it.
pub(crate) const FIRST_FLAP_PAUSE: Millis = Millis(1_000);
/// The longest pause between two starts of a program that keeps crashing.
pub(crate) const CRASH_PAUSE_MAX: Millis = Millis(15_000);
/// How long a crash counts towards a loop.
pub(crate) const CRASHES_COUNT_FOR: Millis = Millis(120_000);

// ----- Switchovers -----

/// How long a candidate may take to come close behind the primary. Writes continue during that
/// time.
pub(crate) const APPROACH_WITHIN: Millis = Millis(10_000);
/// Pause between two surveys of a candidate that is still behind, while writes continue.
pub(crate) const SURVEY_AGAIN_AFTER: Millis = Millis(50);
/// Extra time for which the primary holds its writes back, beyond the switchover's budget. Without
/// it the primary could resume writes before the leader cancels the switchover.
pub(crate) const QUIESCE_SPARE: Millis = Millis(500);
/// For this long after a cancelled switchover, the leader replaces a stuck primary by a failover.
pub(crate) const SWITCHOVER_TRIED: Millis = Millis(5_000);
/// Delay before a drain pauses the writes of a primary again that could not tell its position.
pub(crate) const PAUSE_AGAIN_AFTER: Millis = Millis(60_000);

// ----- Replicas -----

/// The interval between two measurements of a service.
pub(crate) const MEASURE_LAG_EVERY: Millis = Millis(400);
/// How long the leader waits for the agent, which may be in the middle of another request.
pub(crate) const ORDER_ANSWERED_WITHIN: Millis = Millis(5_000);

// ----- Copies -----

/// Shortest interval between two plans while there is work.
pub(crate) const PLAN_EVERY: Millis = Millis(50);
/// The interval between two plans while there is no work.
pub(crate) const IDLE_PLAN_EVERY: Millis = Millis(1_000);
/// How long work on copies waits. A failover takes a fraction of this time once the primary counts
/// as failed.
pub(crate) const DEFER_COPIES_FOR: Millis = Millis(1_000);
/// Shortest time from the start of one wait to the start of the next.
pub(crate) const DEFER_AGAIN_AFTER: Millis = Millis(5_000);
/// An order without progress for this long counts as failed.
pub(crate) const ORDER_STUCK_AFTER: Millis = Millis(120_000);
/// The delay before the leader retries a failed order to delete a copy.
pub(crate) const DELETE_AGAIN_AFTER: Millis = Millis(5_000);
/// Shortest interval between two log lines about reports without an order, or about failed orders.
pub(crate) const LOG_ORDERS_EVERY: Millis = Millis(10_000);
/// The period over which the copy rate is measured.
pub(crate) const RATE_WINDOW: Millis = Millis(5_000);
/// After this long without a copy, the rate counts as unknown.
pub(crate) const RATE_LASTS: Millis = Millis(60_000);
