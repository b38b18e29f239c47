//! Creates drivers for servers, and waits for their observations.

use std::time::{Duration, Instant};

use tenure_agent::driver::{Driver, DriverError, InstanceAt};
use tenure_core::agent::{Action, ActionResult, Observation, Observed};
use tenure_core::{Endpoint, Epoch, NodeId, Position, ServiceName};

use super::server::Server;

pub const BOUND: Duration = Duration::from_secs(20);

/// The fence when a primary's CA ends.
pub const FENCE: Action = Action::Fence { orderly: false };
/// The fence during a switchover.
pub const ORDERLY: Action = Action::Fence { orderly: true };

/// Writes a file that only this user can read.
pub fn write_secret(path: &std::path::Path, text: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

pub fn endpoint(server: &Server) -> Endpoint {
    Endpoint::new(&server.endpoint()).unwrap()
}

/// The driver of a server, with these settings. It keeps its files in the server's directory.
pub fn driver(server: &Server, settings: &str) -> Box<dyn Driver> {
    let instance = InstanceAt {
        service: ServiceName::new("redis-server").unwrap(),
        endpoint: endpoint(server),
        directory: server.path().join("agent"),
    };
    (tenure_redis::KIND.make)(instance, settings.parse().unwrap()).expect("the settings are right")
}

pub async fn promote(driver: &mut dyn Driver, epoch: u64) {
    let action_result = driver.act(promotion(epoch)).await;
    assert_eq!(action_result, Ok(ActionResult::Done));
}

/// Lets these servers acknowledge, and nobody else.
pub fn permission<'a>(servers: impl IntoIterator<Item = &'a Server>) -> Action {
    let numbered = (1..).map(NodeId).zip(servers);
    Action::Permit {
        members: numbered.map(|(node, it)| (node, endpoint(it))).collect(),
    }
}

/// Promotes, and lets these servers acknowledge.
pub async fn lead(driver: &mut dyn Driver, epoch: u64, servers: &[Server]) {
    promote(driver, epoch).await;
    position(driver.act(permission(servers)).await);
}

pub fn promotion(epoch: u64) -> Action {
    Action::Promote {
        epoch: Epoch(epoch),
        write_acks: 1,
        strict: false,
    }
}

pub fn following(epoch: u64, primary: &Server) -> Action {
    Action::Follow {
        epoch: Epoch(epoch),
        primary: endpoint(primary),
    }
}

pub fn position(action_result: Result<ActionResult, DriverError>) -> Position {
    match action_result {
        Ok(ActionResult::At(position) | ActionResult::Permits(position)) => position,
        other => panic!("expected a position, found {other:?}"),
    }
}

/// Observes until `seen` is true.
pub async fn see(
    driver: &mut dyn Driver,
    what: &str,
    seen: impl Fn(&Observation) -> bool,
) -> Observation {
    let until = Instant::now() + BOUND;
    loop {
        let observation = driver.observe().await;
        if seen(&observation) {
            return observation;
        }
        assert!(
            Instant::now() < until,
            "{what}: not seen, but {observation:?}"
        );
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub async fn see_linked(driver: &mut dyn Driver) -> Observation {
    let linked = |seen: &Observation| seen.role == Observed::Following { linked: true };
    see(driver, "a link", linked).await
}

/// One primary and its linked replicas, set up by their drivers.
pub struct Group {
    pub servers: Vec<Server>,
    pub drivers: Vec<Box<dyn Driver>>,
}

impl Group {
    pub async fn start(count: usize, settings: &str) -> Self {
        let servers = (0..count).map(|_| Server::start()).collect();
        Self::of(servers, settings).await
    }

    pub async fn of(servers: Vec<Server>, settings: &str) -> Self {
        let drivers = servers
            .iter()
            .map(|server| driver(server, settings))
            .collect();
        Self::by(servers, drivers).await
    }

    pub async fn by(servers: Vec<Server>, drivers: Vec<Box<dyn Driver>>) -> Self {
        let mut group = Self { servers, drivers };
        lead(&mut *group.drivers[0], 1, &group.servers).await;
        for index in 1..group.servers.len() {
            let action_result = group.drivers[index]
                .act(following(1, &group.servers[0]))
                .await;
            assert!(
                matches!(action_result, Ok(ActionResult::Follows(_))),
                "{action_result:?}"
            );
            see_linked(&mut *group.drivers[index]).await;
        }
        // A link counts as up before data flow, so wait for a write.
        group.write("setup", "done");
        for driver in &mut group.drivers {
            driver.observe().await;
        }
        group
    }

    /// Writes, and waits until all replicas have it.
    pub fn write(&self, key: &str, value: &str) {
        let mut client = self.servers[0].client();
        assert!(client.ask(&["SET", key, value]).is("OK"));
        let replicas = (self.servers.len() - 1).to_string();
        let have = client.ask(&["WAIT", &replicas, "20000"]).number();
        assert_eq!(have.to_string(), replicas);
    }
}

/// Timeouts that are long enough for a busy machine.
pub const PLAIN: &str = "probe_every = '20ms'\nanswer_within = '10s'\nconnect_within = '10s'\n\
                         fence_within = '20s'\nlink_within = '10s'";
