//! The rules that one instance of a store must follow on its own.

use crate::harness::{REQUEST_WITHIN, StoreHarness, primary_goal};
use std::time::Duration;
use tenure_client::store::{Aspect, FenceKind, Goal, Store, StoreError};
use tenure_core::values::{Epoch, Millis};
use tokio::time::timeout;

/// A store may hold a write back instead of refusing it. After this long, the write counts as not
/// acknowledged.
const HELD_FOR: Duration = Duration::from_millis(500);
/// The port of the discard protocol, at which no store listens.
const NO_PRIMARY: &str = "127.0.0.1:9";

/// Why a store has failed [`check_store`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConformanceError {
    /// The store breaks this rule.
    #[error("the store breaks the rule that {0}")]
    Broken(&'static str),
    /// The store did not reach a goal, or could not be fenced or observed.
    #[error("the store did not carry out a request: {0}")]
    Failed(#[from] StoreError),
}

/// Checks that a new, empty store acknowledges writes only when it may, and that its position
/// counts them.
///
/// `write` must try one new write as a client would, and return whether it was acknowledged. The
/// store must check its lease before each write, as every store in a node's own process must.
/// Replication needs several instances, so it is not checked here; test it with [`StoreHarness`].
///
/// # Errors
/// The first rule that the store breaks, or the first request that fails.
pub async fn check_store(
    store: impl Store,
    write: impl AsyncFnMut() -> bool,
) -> Result<(), ConformanceError> {
    let mut check = Check {
        store: StoreHarness::new(store),
        write,
    };
    check.before_promotion(Epoch(1)).await?;
    check.fence(Epoch(2), FenceKind::Full).await?;
    check.fence(Epoch(3), FenceKind::Switchover).await?;
    check.expiry(Epoch(4)).await?;
    check.pause(Epoch(5)).await?;
    check.missing_replica(Epoch(6)).await
}

type Checked = Result<(), ConformanceError>;

struct Check<W> {
    store: StoreHarness,
    write: W,
}

impl<W: AsyncFnMut() -> bool> Check<W> {
    async fn before_promotion(&mut self, epoch: Epoch) -> Checked {
        self.store.observe().await?;
        self.refuses("a new instance refuses writes").await?;
        self.store.fence(FenceKind::Full).await?;
        self.store.follow(epoch, NO_PRIMARY).await?;
        self.refuses("a replica refuses writes").await?;
        self.store.reach(Goal::Idle, Aspect::Role).await?;
        self.refuses("an idle instance refuses writes").await
    }

    async fn fence(&mut self, epoch: Epoch, kind: FenceKind) -> Checked {
        self.promote_and_write(epoch).await?;
        let written = self.store.observe().await?.position;
        // Tenure repeats a fence whose outcome it has not learned.
        for _ in 0..2 {
            let fenced = self.store.fence(kind).await?.position;
            self.refuses("a fenced instance refuses writes").await?;
            require(fenced.covers(&written), "a fence keeps the data")?;
        }
        Ok(())
    }

    async fn expiry(&mut self, epoch: Epoch) -> Checked {
        self.promote_and_write(epoch).await?;
        self.store.expire_lease();
        self.refuses("writes end with the lease").await?;
        self.store.fence(FenceKind::Full).await?;
        Ok(())
    }

    async fn pause(&mut self, epoch: Epoch) -> Checked {
        self.promote_and_write(epoch).await?;
        let mut goal = primary_goal(epoch, &[]);
        goal.pause = Some(Millis(60_000));
        self.store.reach(Goal::Primary(goal), Aspect::Pause).await?;
        self.refuses("a pause holds writes back").await?;
        let resumed = Goal::Primary(primary_goal(epoch, &[]));
        self.store.reach(resumed, Aspect::Pause).await?;
        self.accepts("writes resume after a pause").await?;
        self.store.fence(FenceKind::Full).await?;
        Ok(())
    }

    async fn missing_replica(&mut self, epoch: Epoch) -> Checked {
        let mut goal = primary_goal(epoch, &[]);
        goal.acks = tenure_client::store::Acks::WaitFor(1);
        self.store.reach(Goal::Primary(goal), Aspect::Role).await?;
        self.refuses("a write waits for as many replicas as the goal names")
            .await?;
        self.store.fence(FenceKind::Full).await?;
        Ok(())
    }

    async fn promote_and_write(&mut self, epoch: Epoch) -> Checked {
        let before = self.store.promote(epoch, &[]).await?.position;
        self.accepts("a primary accepts writes").await?;
        let after = self.store.observe().await?.position;
        require(
            after.covers(&before) && !before.covers(&after),
            "the position grows with each write",
        )
    }

    async fn accepts(&mut self, rule: &'static str) -> Checked {
        let acknowledged = timeout(REQUEST_WITHIN, (self.write)()).await;
        require(acknowledged == Ok(true), rule)
    }

    async fn refuses(&mut self, rule: &'static str) -> Checked {
        let acknowledged = timeout(HELD_FOR, (self.write)()).await;
        require(acknowledged != Ok(true), rule)
    }
}

fn require(holds: bool, rule: &'static str) -> Checked {
    holds.then_some(()).ok_or(ConformanceError::Broken(rule))
}
