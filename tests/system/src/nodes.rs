//! Nodes: each runs the real agent, with a driver for a model store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_agent::driver::{Driver, DriverError, DriverFuture, PresenceSender, PresenceWatch};
use tenure_agent::{AgentConfig, Launch};
use tenure_core::agent::{Action, ActionResult, Observation};
use tenure_core::{LossPolicy, Millis, Policy, Presence, PrimaryPolicy, ServiceName};

use crate::deployment::Deployment;
pub use crate::hosts::{NODES, host};
use crate::hosts::{PLEDGES, STORE};
use crate::servers::{SERVERS, api};

/// How long a store takes for an action.
const ACTS_WITHIN: Duration = Duration::from_millis(2);

/// The service that the nodes keep.
pub fn service() -> ServiceName {
    ServiceName::new("store").expect("a valid name")
}

/// Its policy: no acknowledged write may be lost.
pub fn policy() -> Policy {
    Policy::Primary(PrimaryPolicy {
        loss: LossPolicy::Never,
        replicas: 2,
        write_acks: 1,
        anti_flap_ms: Millis(2_000),
        outage_ms: Millis(400),
        ..PrimaryPolicy::default()
    })
}

/// The stores of all nodes.
pub type Stores = Arc<Mutex<Deployment>>;

/// The configuration of a node's agent.
pub fn config(node: usize, directory: &Path) -> AgentConfig {
    let host = host(node);
    let servers: Vec<String> = (0..SERVERS).map(|at| format!("{:?}", api(at))).collect();
    let text = format!(
        "cluster = \"simulated\"\nservers = [{}]\nnode = \"{host}\"\nstate_dir = {directory:?}\n\
         [pledge]\nlisten = \"0.0.0.0:{PLEDGES}\"\nadvertise = \"{host}:{PLEDGES}\"\n\
         [[services]]\nname = \"store\"\ndriver = \"embedded\"\nendpoint = \"{host}:{STORE}\"\n",
        servers.join(", ")
    );
    AgentConfig::parse(Path::new("simulated.toml"), &text).expect("a valid configuration")
}

/// Runs an agent. It is an error if the agent exits by itself.
pub async fn attend(config: AgentConfig, stores: Stores, node: usize) -> turmoil::Result {
    let driver = Model::new(stores, node);
    let launch = Launch::new(config).with_driver(service(), Box::new(driver));
    let agent = launch.start().await?;
    agent.ended().await?;
    Err("an agent exited unexpectedly".into())
}

/// The driver of a store that is a model.
struct Model {
    stores: Stores,
    node: usize,
    teller: PresenceSender,
}

impl Model {
    fn new(stores: Stores, node: usize) -> Self {
        let teller = PresenceSender::new();
        teller.say(Presence::Running);
        stores.lock().tell_by(node, teller.clone());
        Self {
            stores,
            node,
            teller,
        }
    }
}

impl Driver for Model {
    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        Box::pin(async {
            let mut stores = self.stores.lock();
            stores.catch_up(self.node);
            stores.observe(self.node)
        })
    }

    fn act(&mut self, action: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        Box::pin(async move {
            tokio::time::sleep(ACTS_WITHIN).await;
            let done = self.stores.lock().send(self.node, &action);
            done.map_err(|why| DriverError::Unreachable {
                endpoint: host(self.node),
                why,
            })
        })
    }

    fn presence(&mut self) -> PresenceWatch {
        self.teller.watch()
    }
}
