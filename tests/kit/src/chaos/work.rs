//! Starts and stops the writers, and collects their answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_client::{Client, Options};
use tenure_core::values::ServiceName;
use tokio::task::JoinSet;

use super::{Counts, Shared, chains, epochs, nodes, repeats};
use crate::cluster::registers::Register;
use crate::cluster::{Calls, Cluster, ClusterError, SETTLE_BOUND, until};
use tenure_dice::Dice;

const CLIENTS: usize = 3;

/// The running writers.
#[derive(Debug)]
pub struct Work {
    /// The writers' shared state.
    pub shared: Arc<Shared>,
    nodes: JoinSet<nodes::Account>,
    repeats: JoinSet<nodes::Account>,
    chains: JoinSet<chains::Account>,
    epochs: JoinSet<epochs::Account>,
}

/// The answers that the writers got, for comparison with the final state.
#[derive(Debug, Default)]
pub struct Accounts {
    /// From the writers that add nodes.
    pub nodes: Vec<nodes::Account>,
    /// From the writers of chains.
    pub chains: Vec<chains::Account>,
    /// From the writers that change the primary.
    pub epochs: Vec<epochs::Account>,
}

/// The clients' deadlines. The longest outlasts every election. The shortest expires in every
/// election, which leaves outcomes unknown.
const DEADLINES: [Duration; CLIENTS] = [
    Duration::from_secs(5),
    Duration::from_millis(400),
    Duration::from_millis(150),
];

impl Work {
    /// Starts all writers. Each client has two writers of chains, and one of each other kind.
    ///
    /// # Errors
    /// [`ClusterError`] when their records cannot be created.
    pub async fn start(cluster: &mut Cluster, dice: &mut Dice) -> Result<Self, ClusterError> {
        let chains = cluster.make_registers("chains", 2 * CLIENTS).await?;
        let service = epochs::prepare(cluster).await?;
        let mut work = Self {
            shared: Arc::new(Shared {
                origin: Instant::now(),
                counts: Counts::default(),
                stop: AtomicBool::new(false),
                violations: Mutex::default(),
            }),
            nodes: JoinSet::new(),
            repeats: JoinSet::new(),
            chains: JoinSet::new(),
            epochs: JoinSet::new(),
        };
        for (at, deadline) in DEADLINES.into_iter().enumerate() {
            let options = Options::default()
                .with_deadline(deadline)
                .with_attempt(Duration::from_millis(500));
            let client = cluster.connect(options).await?;
            let own = &chains[2 * at..2 * at + 2];
            work.add_client(at, &client, own, &service, dice);
            let shared = work.shared.clone();
            let servers: Vec<Calls> = cluster.all_calls();
            let dice = Dice::new(dice.number());
            work.repeats.spawn(repeats::run(shared, servers, at, dice));
        }
        Ok(work)
    }

    fn add_client(
        &mut self,
        at: usize,
        client: &Client,
        chains: &[Register],
        service: &ServiceName,
        dice: &mut Dice,
    ) {
        let shared = &self.shared;
        self.nodes
            .spawn(nodes::run(shared.clone(), client.clone(), at));
        for register in chains {
            let register = register.clone();
            self.chains
                .spawn(chains::run(shared.clone(), client.clone(), register));
        }
        let dice = Dice::new(dice.number());
        self.epochs.spawn(epochs::run(
            shared.clone(),
            client.clone(),
            service.clone(),
            dice,
        ));
    }

    /// Waits for `more` further acknowledged writes, with no promise broken.
    ///
    /// # Errors
    /// [`ClusterError::TooLate`].
    pub async fn progress(&self, more: u64) -> Result<(), ClusterError> {
        let count = || self.shared.counts.acknowledged.load(Ordering::Relaxed);
        let wanted = count() + more;
        until(
            format!("{more} more acknowledged writes"),
            SETTLE_BOUND,
            async || {
                let missing = wanted.saturating_sub(count());
                if missing == 0 {
                    Ok(())
                } else {
                    Err(format!("{missing} are missing"))
                }
            },
        )
        .await
    }

    /// Stops the writers, and returns the answers that they got.
    ///
    /// # Panics
    /// When a writer panicked.
    pub async fn finish(self) -> Accounts {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut nodes = self.nodes.join_all().await;
        nodes.extend(self.repeats.join_all().await);
        Accounts {
            nodes,
            chains: self.chains.join_all().await,
            epochs: self.epochs.join_all().await,
        }
    }
}
