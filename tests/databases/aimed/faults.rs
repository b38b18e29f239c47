//! One round: a first fault, the wait for an event of the recovery, and a second fault.

use std::time::Duration;

use tenure_client::Resolved;
use tenure_core::failover::decision::Fact;
use tenure_core::records::{Health, NodeRef};
use tenure_core::values::{Epoch, Note};
use testkit::deployment::{NODES, config::node_name, operator};
use testkit::failover::relay::LinkFault;
use testkit::store::Store;
use testkit::wait::Wait;

use super::{Run, WAIT, stores::Target};

/// How long the second fault waits for its event.
const EVENT_WAIT: Wait = Wait::seconds(8).every_ms(5);
/// How many writes are acknowledged before the first fault, so that the lagging replica lacks some.
const WRITES_BEFORE: u64 = 30;

#[derive(Debug, Clone, Copy)]
enum First {
    Switchover,
    PrimaryKilled,
    PrimaryRestarted,
    /// The primary's store and its agent die together.
    NodeKilled,
    /// The replicas receive half of a transaction, and then the primary dies.
    CutAndKilled,
    /// The lagging replica starts without data, and needs a full copy.
    DiskReplaced,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    /// The log names a new primary.
    Promotion,
    /// The lagging replica has connected to the new primary.
    Attach,
    /// A replica is loading or copying data.
    Copy,
    /// The lagging replica's agent was killed after the promotion, and has just been started again.
    AgentRestart,
}

#[derive(Debug, Clone, Copy)]
enum Second {
    PrimaryKilled,
    NodeKilled,
    CutAndKilled,
    /// The lagging replica restarts, and the primary dies.
    ReplicaRestarted,
}

impl<S: Target> Run<S> {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.dice.up_to(choices.len() - 1)]
    }

    /// Injects both faults. Returns false if the event of the second one has not come.
    pub async fn two_faults(&mut self, primary: usize) -> bool {
        let lagging = (primary + 1 + self.dice.up_to(1)) % NODES;
        self.slow_down(lagging).await;
        let first = self.pick(&[
            First::Switchover,
            First::Switchover,
            First::Switchover,
            First::PrimaryKilled,
            First::PrimaryRestarted,
            First::NodeKilled,
            First::CutAndKilled,
            First::DiskReplaced,
        ]);
        // An agent refuses a third copy for the same reason in one epoch.
        let epoch = self.oracle.epoch;
        let is_repeated =
            matches!(first, First::DiskReplaced) && self.emptied_in.replace(epoch) == Some(epoch);
        let first = if is_repeated {
            First::Switchover
        } else {
            first
        };
        let event = match first {
            First::DiskReplaced => Event::Copy,

            First::Switchover
            | First::PrimaryKilled
            | First::PrimaryRestarted
            | First::NodeKilled
            | First::CutAndKilled => self.pick(&[
                Event::Promotion,
                Event::Attach,
                Event::Attach,
                Event::AgentRestart,
            ]),
        };
        let second = self.pick(&[
            Second::PrimaryKilled,
            Second::PrimaryKilled,
            Second::NodeKilled,
            Second::CutAndKilled,
            Second::ReplicaRestarted,
        ]);
        println!("primary {primary}, lagging {lagging}: {first:?}, and at {event:?} {second:?}");

        self.first_fault(first, primary, lagging).await;
        let Some(primary) = self.wait_for(event, lagging).await else {
            self.count("first faults without their event", 1);
            return false;
        };
        // After 300 ms the leader has heard the new primary's position, and the lagging replica may
        // still be far behind.
        let delay = Duration::from_millis(self.pick(&[0, 300]) + self.dice.below(40));
        tokio::time::sleep(delay).await;
        self.second_fault(second, primary, lagging).await;
        self.count(format!("second faults at {event:?}"), 1);
        self.count("second faults", 1);
        true
    }

    /// Makes one replica lag. Another store may be slow to connect, so that the lagging one
    /// attaches first.
    async fn slow_down(&mut self, lagging: usize) {
        for node in 0..NODES {
            let (lag, delay) = match node == lagging {
                true => (self.pick(&[150, 300, 900, 900]), 0),
                false => (0, self.pick(&[0, 900, 900])),
            };
            let link = &mut self.links.lock()[node];
            (link.lag, link.connect_delay) =
                (Duration::from_millis(lag), Duration::from_millis(delay));
            (link.next_fault, link.connected_to) = (None, None);
        }
        let goal = self.acknowledged() + WRITES_BEFORE;
        WAIT.eventually("acknowledged writes", async || {
            (self.acknowledged() >= goal).then_some(())
        })
        .await;
    }

    async fn first_fault(&mut self, fault: First, primary: usize, lagging: usize) {
        match fault {
            First::Switchover => {
                let other = (0..NODES)
                    .find(|node| ![primary, lagging].contains(node))
                    .expect("a third node");
                let (client, service) = (self.deployment.client.clone(), self.deployment.service());
                let to = Some(NodeRef::Name(node_name(other + 1)));
                // The second fault must not wait for the answer.
                tokio::spawn(async move {
                    client
                        .admin()
                        .switchover(&service, to, Note::default())
                        .await
                });
            }
            First::PrimaryKilled => self.kill(primary),
            First::PrimaryRestarted => self.restart(primary),
            First::NodeKilled => self.kill_node(primary),
            First::CutAndKilled => self.cut_and_kill(primary).await,
            First::DiskReplaced => {
                self.kill(lagging);
                let emptied = self.deployment.store(lagging);
                emptied.store.replace_disk(&emptied.directory);
                self.deployment.store(primary).store.purge_log().await;
                self.deployment
                    .store(lagging)
                    .start()
                    .expect("the store starts");
            }
        }
    }

    async fn second_fault(&mut self, fault: Second, primary: usize, lagging: usize) {
        match fault {
            Second::PrimaryKilled => self.kill(primary),
            Second::NodeKilled => self.kill_node(primary),
            Second::CutAndKilled => self.cut_and_kill(primary).await,
            Second::ReplicaRestarted => {
                self.restart(lagging);
                self.kill(primary);
            }
        }
    }

    /// Waits for an event, and returns the node that is primary then.
    async fn wait_for(&mut self, event: Event, lagging: usize) -> Option<usize> {
        let (service, before) = (self.deployment.service(), self.oracle.epoch);
        let has_come = async || {
            let resolved = operator::resolve(&self.deployment.client, &service)
                .await
                .ok()?;
            let (primary, epoch) = self.primary_in(&resolved)?;
            let connected_to = self.links.lock()[lagging].connected_to;
            let has_come = match event {
                Event::Promotion | Event::AgentRestart => epoch > before,
                Event::Attach => {
                    epoch > before
                        && connected_to == Some(self.deployment.address(primary, &service))
                }
                Event::Copy => self.is_copying().await,
            };
            has_come.then_some(primary)
        };
        let primary = EVENT_WAIT.find(has_come).await?;
        if matches!(event, Event::AgentRestart) {
            let agent = &mut self.deployment.nodes[lagging].agent;
            agent
                .kill()
                .and_then(|()| agent.start())
                .expect("the agent restarts");
            let proxy = self.deployment.store(lagging).proxy;
            EVENT_WAIT
                .find(async || tokio::net::TcpStream::connect(proxy).await.ok())
                .await?;
        }
        Some(primary)
    }

    async fn is_copying(&self) -> bool {
        let is_copying = |fact: &Fact| {
            matches!(fact, Fact::Instance { health, note, .. }
                if *health == Health::Starting || note.as_str().contains("copying all data"))
        };
        let explained = self
            .deployment
            .client
            .admin()
            .explain(&self.deployment.service())
            .await;
        explained.is_ok_and(|(_, explanation)| explanation.facts.iter().any(is_copying))
    }

    fn primary_in(&self, resolved: &Resolved) -> Option<(usize, Epoch)> {
        let assignment = resolved.assignment.as_ref()?;
        let node = assignment.primary?.node;
        let endpoint = &resolved
            .instances
            .iter()
            .find(|instance| instance.node == node)?
            .endpoint;
        let is_there = |at: &usize| {
            self.deployment.nodes[*at].stores[0].address().to_string() == endpoint.as_str()
        };
        Some(((0..NODES).find(is_there)?, assignment.epoch))
    }

    /// Shuts all stores down, beginning with any of them, and starts them again. Returns the
    /// primary's node.
    pub async fn restart_all_in_order(&mut self) -> usize {
        let first = self.dice.up_to(NODES - 1);
        println!("all stores restart in order, beginning with {first}");
        for node in (first..NODES).chain(0..first) {
            self.deployment.store(node).store.shut_down().await;
        }
        self.count("orderly restarts of all stores", 1);
        self.recover().await
    }

    fn kill(&mut self, node: usize) {
        self.oracle.crashed.insert(node);
        // MariaDB and MySQL exit by themselves at the end of a copy.
        if let Err(exited) = self.deployment.store(node).kill() {
            assert!(S::RESTARTED_BY_AGENT, "{exited}");
        }
    }

    fn restart(&mut self, node: usize) {
        self.kill(node);
        self.deployment
            .store(node)
            .start()
            .expect("the store starts");
    }

    fn kill_node(&mut self, node: usize) {
        self.deployment.nodes[node]
            .agent
            .kill()
            .expect("the agent runs");
        self.kill(node);
    }

    async fn cut_and_kill(&mut self, primary: usize) {
        let replicas = || (0..NODES).filter(|node| *node != primary);
        replicas().for_each(|node| self.links.lock()[node].next_fault = Some(LinkFault::Cut));
        let is_cut = async || {
            replicas()
                .any(|node| self.links.lock()[node].next_fault.is_none())
                .then_some(())
        };
        let is_cut = Wait::seconds(1).every_ms(1).find(is_cut).await.is_some();
        self.count("streams cut in a transaction", u64::from(is_cut));
        self.kill(primary);
        // A cut that is still due would be a third fault, and could hit the next attempt of a copy.
        replicas().for_each(|node| self.links.lock()[node].next_fault = None);
    }
}
