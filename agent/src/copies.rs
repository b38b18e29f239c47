//! Passes orders for copies of items to a driver, and reports their results to the agent's state
//! machine.

use std::sync::Arc;
use std::time::Duration;

use tenure_client::{Order, OrderBook};
use tenure_core::failover::agent::AgentInput;
use tenure_core::values::ServiceName;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::driver::CopyDriver;

/// How many orders of one instance run at the same time. The others wait.
const AT_A_TIME: usize = 4;

/// How often the agent asks the driver for the instance's free space and load.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The task that runs the copy orders of one instance.
pub(crate) struct CopyWorker {
    pub(crate) service: ServiceName,
    pub(crate) copy_driver: Arc<dyn CopyDriver>,
    pub(crate) book: Arc<OrderBook>,
    /// Receives the instance's reports.
    pub(crate) tell: mpsc::Sender<AgentInput>,
}

impl CopyWorker {
    /// Runs until its future is dropped.
    pub(crate) async fn run(self) {
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut orders = JoinSet::new();
        let mut looking = JoinSet::new();
        loop {
            tokio::select! {
                order = OrderBook::next(&self.book), if orders.len() < AT_A_TIME => {
                    orders.spawn(carry_out(self.copy_driver.clone(), order));
                }
                Some(_) = orders.join_next() => {}
                Some(_) = looking.join_next() => {}
                _ = looks.tick(), if looking.is_empty() => {
                    let (service, copy_driver) = (self.service.clone(), self.copy_driver.clone());
                    looking.spawn(look(service, copy_driver, self.book.clone()));
                }
                () = self.book.changed() => {}
            }
            if let Some(storage_node) = self.book.news() {
                let service = self.service.clone();
                // The receiver is gone when the agent ends.
                let _ended = self
                    .tell
                    .send(AgentInput::Stored {
                        service,
                        storage_node,
                    })
                    .await;
            }
        }
    }
}

async fn carry_out(copy_driver: Arc<dyn CopyDriver>, order: Order) {
    let what = order.what().clone();
    let done = tokio::select! {
        done = copy_driver.carry_out(what) => done,
        // The leader has withdrawn the order. Cancel it.
        () = order.given_up() => return,
        // The driver has its own time limit. Without this, the leader would take a long fetch for
        // stuck.
        () = async {
            for looks in 1..=u64::MAX {
                tokio::time::sleep(LOOK_EVERY).await;
                order.moved(looks);
            }
        } => return,
    };
    match done {
        Ok(Some(stored)) => order.stored(stored),
        Ok(None) => order.missing(),
        Err(why) => order.failed(why),
    }
}

async fn look(service: ServiceName, copy_driver: Arc<dyn CopyDriver>, book: Arc<OrderBook>) {
    for item in copy_driver.take_suspects() {
        book.suspect(&item);
    }
    match copy_driver.capacity().await {
        Ok(capacity) => {
            book.set_directory(capacity.directory);
            book.set_load(capacity.load);
            if let Some((free, total)) = capacity.bytes {
                book.set_space(free, total);
            }
        }
        Err(why) => {
            tracing::warn!(%service, %why, "cannot measure the free disk space for copies")
        }
    }
}
