//! Many services on few nodes: they are registered in a bounded time, and the log is not filled with
//! attempts that change nothing.

use std::path::Path;
use std::time::{Duration, Instant};

use tenure_agent::{Config, Handle, Launch};
use tenure_client::{Client, Options};
use tenure_core::{PeersPolicy, Policy, ServiceName, State};
use tenure_server::{Running, Server};
use testkit::ports::free_ports;

const SERVICES: usize = 300;
const NODES: usize = 3;
const BOUND: Duration = Duration::from_secs(60);

fn name(at: usize) -> String {
    format!("s{at:04}")
}

async fn server(place: &Path, ports: &[u16]) -> Running {
    let (api, raft) = (ports[0], ports[1]);
    let text = format!(
        "cluster = \"many\"\nserver = 1\ndata_dir = {:?}\n[raft]\nlisten = \"127.0.0.1:{raft}\"\n\
         [api]\nlisten = \"127.0.0.1:{api}\"\n\
         [[servers]]\nid = 1\nraft = \"127.0.0.1:{raft}\"\napi = \"127.0.0.1:{api}\"\n",
        place.join("server"),
    );
    let config = tenure_server::Config::parse(Path::new("server.toml"), &text).expect("valid");
    Server::start(config).await.expect("it starts")
}

async fn agent(place: &Path, api: u16, node: usize) -> Handle {
    let services: String = (0..SERVICES)
        .map(|at| {
            format!(
                "[[services]]\nname = \"{}\"\ndriver = \"peer\"\nendpoint = \"10.0.{node}.1:{}\"\n\
                 on_stop = \"leave\"\n[services.settings]\ncheck = \"tcp\"\n\
                 endpoint = \"127.0.0.1:{api}\"\nevery = 20000\nwithin = 5000\nrise = 1\nfall = 2\n",
                name(at),
                at + 1,
            )
        })
        .collect();
    let text = format!(
        "cluster = \"many\"\nservers = [\"127.0.0.1:{api}\"]\nnode = \"node-{node}\"\n\
         state_dir = {:?}\nlisten = \"127.0.0.1:0\"\n[pledge]\nlisten = \"127.0.0.1:0\"\n{services}",
        place.join(format!("agent-{node}")),
    );
    let config = Config::parse(Path::new("agent.toml"), &text).expect("valid");
    Launch::new(config).start().await.expect("it starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_services_are_registered_once_each() {
    let place = tempfile::tempdir().expect("a folder");
    let ports = free_ports(2).expect("ports");
    let server = server(place.path(), &ports).await;
    let api = format!("127.0.0.1:{}", ports[0]);
    let client = Client::new([api], Options::default()).expect("a client");
    let began = Instant::now();
    for at in 0..SERVICES {
        let policy = Policy::Peers(PeersPolicy::default());
        let service = ServiceName::new(&name(at)).expect("a name");
        while let Err(error) = client.admin().add_service(service.clone(), policy).await {
            assert!(began.elapsed() < BOUND, "{error}");
        }
    }
    // Entries that changed nothing.
    let wasted = || {
        let applied = i128::from(server.consensus().group().applied);
        let revision = |state: &State| i128::from(state.revision().0);
        applied - server.consensus().reader().read(revision)
    };
    let before = wasted();
    let began = Instant::now();
    let mut agents = Vec::new();
    for node in 1..=NODES {
        agents.push(agent(place.path(), ports[0], node).await);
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
        agent.stop().await.expect("it ends as it was told to");
    }
    server.shutdown().await;
}
