//! Creates drivers for servers, and waits for their observations.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tenure_agent::driver::InstanceAt;
use tenure_client::store::{
    Acks, Aspect, FenceKind, Goal, Observation, Observed, PrimaryGoal, Proof, Reconciler,
    StoreError, StoreRequest, WriteAccess,
};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, Position, ServiceName};

use super::server::Server;

pub const BOUND: Duration = Duration::from_secs(20);

/// The fence when a primary's lease ends.
pub const FENCE: StoreRequest = StoreRequest::Fence(FenceKind::Full);
/// The fence during a switchover.
pub const ORDERLY: StoreRequest = StoreRequest::Fence(FenceKind::Switchover);
pub const IDLE: StoreRequest = StoreRequest::Reach {
    goal: Goal::Idle,
    aspect: Aspect::Role,
};
/// Asks for the position. The goal does not matter for that.
pub const POSITION: StoreRequest = StoreRequest::Reach {
    goal: Goal::Idle,
    aspect: Aspect::Position,
};

/// Writes a file that only this user can read.
pub fn write_secret(path: &std::path::Path, text: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

pub fn endpoint(server: &Server) -> Endpoint {
    Endpoint::new(&server.endpoint()).unwrap()
}

fn instance(server: &Server) -> InstanceAt {
    InstanceAt {
        service: ServiceName::new("redis-server").unwrap(),
        endpoint: endpoint(server),
        directory: server.path().join("agent"),
    }
}

/// The driver of a server, with these settings. It keeps its files in the server's directory.
pub fn driver(server: &Server, settings: &str) -> Reconciler {
    let made = (tenure_redis::KIND.make)(instance(server), settings.parse().unwrap());
    made.expect("the settings are right").reconciler
}

/// What the agent's trial of the fence finds wrong with an instance that has a role.
pub async fn fence_fault(server: &Server) -> Option<String> {
    let make = tenure_redis::KIND.tools.unwrap();
    let tools = make(instance(server), PLAIN.parse().unwrap()).unwrap();
    let tried = tools.try_fence(tenure_agent::driver::FenceStage::Managed);
    tried.await.err().map(|why| why.to_string())
}

/// Does what `tenure service leave` does on one node.
pub async fn release(server: &Server) -> Result<Vec<String>, StoreError> {
    let make = tenure_redis::KIND.tools.unwrap();
    let mut tools = make(instance(server), PLAIN.parse().unwrap()).unwrap();
    tools.release(&WriteAccess::for_operator()).await
}

pub async fn promote(driver: &mut Reconciler, epoch: u64) {
    driver.carry_out(promotion(epoch), None).await.unwrap();
}

fn primary(epoch: u64) -> PrimaryGoal {
    PrimaryGoal {
        epoch: Epoch(epoch),
        acks: Acks::WaitFor(0),
        members: BTreeMap::new(),
        pause: None,
    }
}

fn reach(aspect: Aspect, goal: PrimaryGoal) -> StoreRequest {
    let goal = Goal::Primary(goal);
    StoreRequest::Reach { goal, aspect }
}

/// Lets these servers acknowledge, and nobody else.
pub fn permission<'a>(servers: impl IntoIterator<Item = &'a Server>) -> StoreRequest {
    permission_at(servers.into_iter().map(endpoint))
}

pub fn permission_at(members: impl IntoIterator<Item = Endpoint>) -> StoreRequest {
    let members = (1..).map(NodeId).zip(members).collect();
    reach(
        Aspect::Members,
        PrimaryGoal {
            members,
            ..primary(1)
        },
    )
}

pub fn pausing(milliseconds: u64) -> StoreRequest {
    let pause = Some(Millis(milliseconds));
    reach(
        Aspect::Pause,
        PrimaryGoal {
            pause,
            ..primary(1)
        },
    )
}

pub fn resuming() -> StoreRequest {
    reach(Aspect::Pause, primary(1))
}

/// Promotes, and lets these servers acknowledge.
pub async fn lead(driver: &mut Reconciler, epoch: u64, servers: &[Server]) {
    promote(driver, epoch).await;
    position(driver.carry_out(permission(servers), None).await);
}

pub fn promotion(epoch: u64) -> StoreRequest {
    reach(Aspect::Role, primary(epoch))
}

/// A promotion after which Redis refuses writes unless it has this many replicas.
pub fn strict_promotion(epoch: u64, write_acks: u32) -> StoreRequest {
    let acks = Acks::WaitFor(write_acks);
    reach(
        Aspect::Role,
        PrimaryGoal {
            acks,
            ..primary(epoch)
        },
    )
}

pub fn following(epoch: u64, primary: &Server) -> StoreRequest {
    following_at(epoch, &endpoint(primary))
}

pub fn following_at(epoch: u64, primary: &Endpoint) -> StoreRequest {
    let goal = Goal::Replica {
        epoch: Epoch(epoch),
        primary: primary.clone(),
        kind: tenure_core::failover::store::ReplicaKind::Member,
    };
    StoreRequest::Reach {
        goal,
        aspect: Aspect::Role,
    }
}

pub fn position(outcome: Result<Proof, StoreError>) -> Position {
    outcome.unwrap().position
}

/// Whether the driver gets an answer from this primary.
pub async fn sees(driver: &mut Reconciler, primary: Endpoint) -> bool {
    let proof = driver.carry_out(StoreRequest::Probe(primary), None).await;
    proof.unwrap().sees_primary.unwrap()
}

/// Observes until `seen` is true.
pub async fn see(
    driver: &mut Reconciler,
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

pub async fn see_linked(driver: &mut Reconciler) -> Observation {
    let linked = |seen: &Observation| seen.role == Observed::Following { linked: true };
    see(driver, "a link", linked).await
}

/// One primary and its linked replicas, set up by their drivers.
pub struct Group {
    pub servers: Vec<Server>,
    pub drivers: Vec<Reconciler>,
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

    pub async fn by(servers: Vec<Server>, drivers: Vec<Reconciler>) -> Self {
        let mut group = Self { servers, drivers };
        lead(&mut group.drivers[0], 1, &group.servers).await;
        for index in 1..group.servers.len() {
            let outcome = group.drivers[index]
                .carry_out(following(1, &group.servers[0]), None)
                .await;
            assert!(outcome.is_ok(), "{outcome:?}");
            see_linked(&mut group.drivers[index]).await;
        }
        // A link counts as up before data flow, so wait for a write.
        group.write("setup", "done");
        for driver in &mut group.drivers {
            driver.observe().await;
        }
        group
    }

    /// A primary and one replica, which each write needs.
    pub async fn protected_pair() -> Self {
        let mut group = Self::start(2, PLAIN).await;
        group.demand(1, 1).await;
        group
    }

    /// Sets how many replicas a write needs in this epoch.
    pub async fn demand(&mut self, epoch: u64, acks: u32) {
        for request in [strict_promotion(epoch, acks), permission(&self.servers)] {
            self.drivers[0].carry_out(request, None).await.unwrap();
        }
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
