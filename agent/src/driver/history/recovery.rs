//! Tracks a replica from the loss of acknowledged writes until it has them again.
//!
//! A driver reports a loss by a new [`Observation::run`]. After that the replica is
//! [`Health::Starting`] until it has caught up with its primary. Otherwise its agent would call it
//! complete as soon as the link is up, and a new leader would believe that.
//!
//! [`Observation::run`]: tenure_core::store::Observation::run
//! [`Health::Starting`]: tenure_core::Health::Starting

/// What a replica must receive before it counts as complete. `P` is a position of its store.
#[derive(Debug, Clone)]
enum Goal<P> {
    Nothing,
    /// The agent has not read the primary's position since the loss.
    Unknown,
    At(P),
    /// The replica has reached that position.
    Reached,
}

/// The recovery of one instance.
#[derive(Debug, Clone)]
pub struct RestartRecovery<P> {
    /// The run of the latest observation; 0 if there was none.
    reported: u64,
    goal: Goal<P>,
}

impl<P> RestartRecovery<P> {
    /// `run` is the latest [`Self::complete_run`] of an earlier agent process, or 0. So a recovery
    /// that the restart of the agent has interrupted begins again.
    pub fn after(run: u64) -> Self {
        Self {
            reported: run,
            goal: Goal::Nothing,
        }
    }

    /// Notes the run of an observation. A new run begins a recovery.
    pub fn report(&mut self, run: u64) {
        if self.reported != 0 && self.reported != run {
            self.goal = Goal::Unknown;
        }
        self.reported = run;
    }

    /// Notes the primary's present position. It covers all that the replica has lost.
    pub fn aim_at(&mut self, position: P) {
        if matches!(self.goal, Goal::Unknown | Goal::At(_)) {
            self.goal = Goal::At(position);
        }
    }

    /// Whether the recovery waits for [`Self::aim_at`].
    pub fn lacks_goal(&self) -> bool {
        matches!(self.goal, Goal::Unknown)
    }

    /// Whether a linked replica still lacks its goal. Ends the recovery once it has reached the
    /// goal.
    pub fn is_behind(&mut self, has: impl Fn(&P) -> bool) -> bool {
        if matches!(&self.goal, Goal::At(goal) if has(goal)) {
            self.goal = Goal::Reached;
        }
        matches!(self.goal, Goal::At(_))
    }

    /// The run of the latest observation, unless it is still recovering. The driver must save it
    /// for [`Self::after`].
    pub fn complete_run(&self) -> Option<u64> {
        matches!(self.goal, Goal::Nothing | Goal::Reached).then_some(self.reported)
    }

    /// The value of [`InstanceFacts::has_caught_up`](tenure_core::InstanceFacts::has_caught_up). It
    /// is false if no loss is known, because the journal may have been lost together with the data.
    pub fn has_caught_up(&self) -> bool {
        matches!(self.goal, Goal::Reached)
    }

    /// Ends the recovery. A new primary lacks nothing, because its data are the reference.
    pub fn end(&mut self) {
        self.goal = Goal::Nothing;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_behind_only_between_a_loss_and_its_goal() {
        let mut recovery = RestartRecovery::after(0);
        recovery.report(1);
        recovery.aim_at(10);
        assert!(!recovery.is_behind(|goal| 5 >= *goal), "nothing was lost");
        assert!(!recovery.has_caught_up(), "nothing was compared");

        recovery.report(2);
        assert!(recovery.lacks_goal());
        recovery.aim_at(20);
        assert!(recovery.is_behind(|goal| 19 >= *goal));
        assert!(!recovery.is_behind(|goal| 20 >= *goal));
        recovery.aim_at(30);
        assert!(!recovery.is_behind(|goal| 20 >= *goal), "it has recovered");
        assert!(recovery.has_caught_up());
        recovery.report(3);
        assert!(!recovery.has_caught_up());
    }

    #[test]
    fn a_recovery_outlasts_a_restart_of_the_agent() {
        let mut recovery = RestartRecovery::<u64>::after(0);
        recovery.report(1);
        let saved = recovery.complete_run().unwrap();
        recovery.report(2);
        assert_eq!(recovery.complete_run(), None);

        let mut restarted = RestartRecovery::<u64>::after(saved);
        restarted.report(2);
        assert!(!restarted.is_behind(|_| true) && restarted.lacks_goal());
    }
}
