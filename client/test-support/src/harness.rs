//! Drives one store without a cluster.

use std::time::Duration;
use tenure_client::store::{
    Acks, Aspect, FenceKind, Goal, Observation, PrimaryGoal, Proof, Reconciler, Store, StoreError,
    StoreRequest, Validity, test_lease,
};
use tenure_core::failover::store::ReplicaKind;
use tenure_core::values::{Endpoint, Epoch, NodeId};
use tokio::time::{sleep, timeout};

/// How long a store may take for one request, with all retries.
pub(crate) const REQUEST_WITHIN: Duration = Duration::from_secs(10);
const RETRY_EVERY: Duration = Duration::from_millis(20);

/// Drives a [`Store`] with the same loop as a node does, while your test takes the place of the
/// cluster.
///
/// To test replication, give each instance its own harness. A lease lasts until the test expires
/// it, or gives the instance another role.
#[derive(Debug)]
pub struct StoreHarness {
    reconciler: Reconciler,
    lease: Option<Validity>,
}

impl StoreHarness {
    /// Takes a store. Nothing is asked of it yet.
    pub fn new(store: impl Store) -> Self {
        Self {
            reconciler: Reconciler::new(store),
            lease: None,
        }
    }

    /// Makes the instance the primary of an epoch. All of `replicas` must have a write before it is
    /// acknowledged.
    ///
    /// # Errors
    /// As for [`reach`](Self::reach).
    pub async fn promote(
        &mut self,
        epoch: Epoch,
        replicas: &[Endpoint],
    ) -> Result<Proof, StoreError> {
        let goal = Goal::Primary(primary_goal(epoch, replicas));
        self.reach(goal.clone(), Aspect::Role).await?;
        self.reach(goal, Aspect::Members).await
    }

    /// Makes the instance a replica of the primary of an epoch, which is at `primary`
    /// (`HOST:PORT`).
    ///
    /// # Errors
    /// [`StoreError::Blocked`] when the address is malformed; otherwise as for
    /// [`reach`](Self::reach).
    pub async fn follow(&mut self, epoch: Epoch, primary: &str) -> Result<Proof, StoreError> {
        let invalid =
            |why| StoreError::Blocked(format!("the address {primary:?} is invalid: {why}"));
        let goal = Goal::Replica {
            epoch,
            primary: Endpoint::new(primary).map_err(invalid)?,
            kind: ReplicaKind::Member,
        };
        self.reach(goal, Aspect::Role).await
    }

    /// Brings the instance to one aspect of any goal. A primary gets a new lease with each new
    /// epoch.
    ///
    /// # Errors
    /// The store's error, if a retry cannot help or has not helped for 10 s. Calling again is safe.
    pub async fn reach(&mut self, goal: Goal, aspect: Aspect) -> Result<Proof, StoreError> {
        let epoch = match &goal {
            Goal::Primary(primary) => Some(primary.epoch),
            Goal::Replica { .. } | Goal::Idle => None,
        };
        if self.lease.as_ref().map(Validity::epoch) != epoch {
            self.expire_lease();
            self.lease = epoch.map(test_lease::grant);
        }
        self.reconciler.set_goal(Some(goal.clone()));
        self.carry_out(StoreRequest::Reach { goal, aspect }, self.lease.clone())
            .await
    }

    /// Fences the instance. The lease stays valid, so that its end cannot hide a fence that does
    /// nothing.
    ///
    /// # Errors
    /// As for [`reach`](Self::reach).
    pub async fn fence(&mut self, kind: FenceKind) -> Result<Proof, StoreError> {
        self.reconciler.set_goal(None);
        self.carry_out(StoreRequest::Fence(kind), None).await
    }

    /// Lets the lease run out without a fence, as when the process wakes from a freeze.
    pub fn expire_lease(&self) {
        if let Some(lease) = &self.lease {
            test_lease::expire(lease);
        }
    }

    /// Makes the repairs that the store plans, and returns what it would report to the cluster.
    ///
    /// # Errors
    /// [`StoreError::TimedOut`] after 10 s. Calling again is safe.
    pub async fn observe(&mut self) -> Result<Observation, StoreError> {
        let seen = timeout(REQUEST_WITHIN, self.reconciler.observe()).await;
        seen.map_err(|_| StoreError::timed_out("the observation", REQUEST_WITHIN))
    }

    async fn carry_out(
        &mut self,
        request: StoreRequest,
        lease: Option<Validity>,
    ) -> Result<Proof, StoreError> {
        let mut last = StoreError::timed_out("the request", REQUEST_WITHIN);
        let attempts = async {
            loop {
                match self
                    .reconciler
                    .carry_out(request.clone(), lease.clone())
                    .await
                {
                    Err(error) if error.retry_helps() => last = error,
                    outcome => return outcome,
                }
                sleep(RETRY_EVERY).await;
            }
        };
        timeout(REQUEST_WITHIN, attempts).await.unwrap_or(Err(last))
    }
}

pub(crate) fn primary_goal(epoch: Epoch, replicas: &[Endpoint]) -> PrimaryGoal {
    PrimaryGoal {
        epoch,
        acks: Acks::WaitFor(u32::try_from(replicas.len()).unwrap_or(u32::MAX)),
        members: (1..).map(NodeId).zip(replicas.iter().cloned()).collect(),
        pause: None,
    }
}
