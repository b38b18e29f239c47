//! Many services on few nodes: they are registered in a bounded time, and the log is not filled
//! with attempts that change nothing.

use std::path::Path;
use std::time::{Duration, Instant};

use tenure_agent::{Handle, Launch};

use tenure_core::records::{PeersPolicy, Policy};
use tenure_core::state::State;
use tenure_core::values::ServiceName;
use testkit::cluster::{Options, in_process::Servers};
use testkit::deployment::config::{self, AgentFile};

const SERVICES: usize = 300;
const NODES: usize = 3;
const BOUND: Duration = Duration::from_secs(60);

fn name(at: usize) -> String {
    format!("s{at:04}")
}

async fn agent(place: &Path, servers: &Servers, node: usize) -> Handle {
    let api = servers.apis[0];
    let settings = format!(
        "[services.settings]\ncheck = \"tcp\"\nendpoint = \"{api}\"\nevery = '20s'\nwithin = '5s'\nrise = 1\nfall = 2\n"
    );
    let table = |at: usize| {
        let endpoint = format!("10.0.{node}.1:{}", at + 1);
        config::service(&name(at), "peer", endpoint) + config::LEAVE_ON_STOP + &settings
    };
    let services: String = (0..SERVICES).map(table).collect();
    let config = AgentFile::new(node, &[api], place);

    servers
        .admin
        .enrol_agent(&config, &services)
        .await
        .expect("a credentials file");
    Launch::new(config.parse(&services))
        .start()
        .await
        .expect("it starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_services_are_registered_once_each() {
    let place = tempfile::tempdir().expect("a directory");
    let mut servers = Servers::new(Options::servers(1), place.path()).await;
    let (server, client) = (&servers.running[&0], servers.admin.client());
    let began = Instant::now();
    for at in 0..SERVICES {
        let policy = Policy::Peers(PeersPolicy::default());
        let service = ServiceName::new(&name(at)).expect("a name");
        while let Err(error) = client.admin().add_service(&service, policy).await {
            assert!(began.elapsed() < BOUND, "{error}");
        }
    }
    // Counts the log entries that changed nothing.
    let wasted = || {
        let applied = i128::from(server.consensus().group().applied);
        let revision = |state: &State| i128::from(state.revision().0);
        applied - server.consensus().reader().read(revision)
    };
    let before = wasted();
    let began = Instant::now();
    let mut agents = Vec::new();
    for node in 1..=NODES {
        agents.push(agent(place.path(), &servers, node).await);
    }
    loop {
        let there = server
            .consensus()
            .reader()
            .read(|state| state.instance_count());
        if there == SERVICES * NODES {
            break;
        }
        assert!(
            began.elapsed() < BOUND,
            "only {there} instances are registered"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let more = wasted() - before;
    let most = i128::try_from(SERVICES / 10).expect("small");
    assert!(more < most, "{more} entries of the log changed nothing");
    for agent in agents {
        agent.stop().await.expect("the agent stops");
    }
    servers.stop_all().await;
}
