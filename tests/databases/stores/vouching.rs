//! A proxy serves only the data that its route means, whatever answers at their address.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tenure_agent::ProxyRequest;
use tenure_core::failover::decision::Fact;
use tenure_core::records::Scope;
use tenure_core::state::Command;
use tenure_core::values::Note;
use testkit::deployment::config::proxy;
use testkit::failover::network::Host;
use testkit::mariadb::server::Mariadb;
use testkit::postgres::server::Postgres;
use testkit::redis::Redis;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::deployment::{ALL, Deployment, Kind};
use super::load::Load;

/// The node of the application.
const APP: u64 = 4;
const AWAY: &str = "went away, and no agent has vouched";

/// A store whose machine can be made anew.
pub trait Rebuilt: Kind {
    /// What makes the store send something, without a login.
    const GREETING: &[u8];

    /// Removes the data, and all that Tenure has set. The store is down.
    fn wipe(&self);
}

impl Rebuilt for Redis {
    const GREETING: &[u8] = b"PING\r\n";

    fn wipe(&self) {
        self.reset_config("").expect("written");
    }
}

impl Rebuilt for Mariadb {
    const GREETING: &[u8] = b"";

    fn wipe(&self) {
        self.empty().expect("emptied");
    }
}

impl Rebuilt for Postgres {
    /// The request for TLS.
    const GREETING: &[u8] = &[0, 0, 0, 8, 0x04, 0xD2, 0x16, 0x2F];

    fn wipe(&self) {
        self.empty().expect("emptied");
    }
}

/// A deployment whose application has three proxies.
struct Proxied<S> {
    deployment: Deployment<S>,
    /// A proxy with the default settings, and one that is never durable.
    to_primary: [SocketAddr; 2],
    to_replica: SocketAddr,
    tables: String,
}

impl<S: Rebuilt> Proxied<S> {
    async fn start(mut deployment: Deployment<S>) -> Self {
        let [usual, plain, to_replica] =
            [(); 3].map(|()| Host::LOOPBACK.free_address().expect("a port"));
        let table = |at, role| proxy(at, S::SERVICE, role) + "wait = '500ms'\n";
        let tables = table(usual, "primary")
            + &table(plain, "primary")
            + "durable = false\n"
            + &table(to_replica, "replica");
        deployment.launch_agent(APP, &tables).await;
        let proxied = Self {
            deployment,
            to_primary: [usual, plain],
            to_replica,
            tables,
        };
        proxied.serve(&[usual, plain, to_replica]).await;
        let saved = async || (proxied.claim_files().len() == 3).then_some(());
        proxied.deployment.until("saved routes", saved).await;
        proxied
    }

    fn directory(&self) -> PathBuf {
        let config = self.deployment.agent_config(APP).parse(&self.tables);
        config.proxy_dir().to_owned()
    }

    /// The files in which the proxies have saved what they know of the instances.
    fn claim_files(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.directory()).expect("a directory");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        let has_routes = |path: &PathBuf| {
            let routes = std::fs::read_to_string(path.with_extension("json"));
            path.extension().is_some_and(|end| end == "claims")
                && routes.is_ok_and(|routes| routes.contains("127."))
        };
        paths.filter(has_routes).collect()
    }

    async fn restart_proxies(&mut self) {
        self.deployment.launch_proxies(APP, &self.tables).await;
    }

    /// Restarts the proxies as if they had been cut off from all instances before.
    async fn restart_proxies_after_a_cut(&mut self) {
        self.deployment.stop_proxies(APP).await;
        for file in self.claim_files() {
            let claims = std::fs::read_to_string(&file).expect("read");
            assert!(claims.contains("\"unasked\""), "{claims}");
            std::fs::write(file, claims.replace("\"unasked\"", "\"away\"")).expect("written");
        }
        self.restart_proxies().await;
    }

    /// Starts an empty store in the place of this one.
    async fn rebuild(&mut self, node: u64) {
        self.deployment.kill(node);
        self.deployment.stores[&node].wipe();
        self.deployment.start_store(node);
        let address = self.deployment.address(node);
        let answers = async || is_answered::<S>(address).await.then_some(());
        self.deployment.until("an empty store", answers).await;
    }

    async fn serve(&self, proxies: &[SocketAddr]) {
        for proxy in proxies {
            let answers = async || is_answered::<S>(*proxy).await.then_some(());
            self.deployment.until("an answer", answers).await;
        }
    }

    /// Checks that no client of these proxies is answered, until each gives one of these causes.
    async fn refuse(&self, proxies: &[SocketAddr], causes: &[&str]) {
        for proxy in proxies {
            let explained = async || {
                assert!(!is_answered::<S>(*proxy).await, "{proxy} serves");
                let reports = ProxyRequest::Report.send(&self.directory()).await;
                let reports = reports.map_err(|why| why.to_string())?;
                let own = reports.iter().find(|own| own.listen == proxy.to_string());
                let said = format!("{own:?}");
                let is_named = causes.iter().any(|cause| said.contains(cause));
                is_named.then_some(()).ok_or(said)
            };
            let named = S::WAIT.until(format!("{causes:?}"), explained).await;
            named.expect("the cause");
        }
    }

    async fn take_writes(&self) {
        for proxy in self.to_primary {
            Load::<S>::at(proxy).acknowledged(20).await;
        }
    }
}

/// Whether any byte of a store arrives. A proxy resets the connection otherwise.
async fn is_answered<S: Rebuilt>(address: SocketAddr) -> bool {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(S::GREETING).await?;
        stream.read_u8().await
    };
    let ended = tokio::time::timeout(Duration::from_secs(10), exchange).await;
    matches!(ended, Ok(Ok(_)))
}

/// The proxies are down while the machine is rebuilt, so only a replica's agent can tell them.
pub async fn a_machine_that_is_rebuilt_at_the_address_is_not_served<S: Rebuilt>(
    deployment: Deployment<S>,
) {
    let mut proxied = Proxied::start(deployment).await;
    let mut load = Load::<S>::at(proxied.to_primary[0]);
    load.acknowledged(50).await;
    load.rest().await;
    let deployment = &mut proxied.deployment;
    let (_, epoch) = deployment.primary().await;
    let scope = Scope::Service(deployment.service.clone());
    let pause = Command::SetPause {
        scope: scope.clone(),
        expected: None,
        until: None,
        reason: Note::default(),
    };
    let paused = deployment.client.admin().execute(pause).await;
    let expected = paused.expect("paused").revision;
    deployment.stop_proxies(APP).await;
    deployment.drop_agent(1);
    proxied.rebuild(1).await;
    let unlinked = async || {
        let explained = proxied.deployment.explained().await;
        let is_unlinked = |fact: &&Fact| matches!(fact, Fact::Instance { linked: false, .. });
        (explained.facts.iter().filter(is_unlinked).count() == ALL.len()).then_some(())
    };
    proxied.deployment.until("no link", unlinked).await;
    proxied.restart_proxies().await;
    let causes = ["lacks writes that a replica has", "refuses the login"];
    proxied.refuse(&proxied.to_primary, &causes).await;

    let resume = Command::RemovePause { scope, expected };
    proxied.deployment.execute(resume).await;
    proxied.deployment.serves_after(epoch).await;
    proxied.take_writes().await;
    proxied.deployment.nothing_lost(load).await;
    proxied.deployment.stop().await;
}

/// No server can change the routes, so only the instances' own agents can tell the proxies.
pub async fn a_store_that_restarts_empty_is_not_served_in_any_role<S: Rebuilt>(
    deployment: Deployment<S>,
) {
    let mut proxied = Proxied::start(deployment).await;
    proxied.deployment.servers.stop_all().await;
    for node in ALL {
        proxied.rebuild(node).await;
    }
    let [usual, plain] = proxied.to_primary;
    let causes = [
        "its agent says that it was restarted",
        "saw its process exit",
    ];
    proxied
        .refuse(&[usual, plain, proxied.to_replica], &causes)
        .await;
    proxied.deployment.stop().await;
}

pub async fn without_agents_and_servers_a_primary_is_served_until_it_goes_away<S: Rebuilt>(
    deployment: Deployment<S>,
) {
    let mut proxied = Proxied::start(deployment).await;
    for node in [1, 2, 3, APP] {
        proxied.deployment.drop_agent(node);
    }
    proxied.deployment.servers.stop_all().await;
    proxied.take_writes().await;
    proxied.restart_proxies().await;
    proxied.take_writes().await;
    proxied.serve(&[proxied.to_replica]).await;

    proxied.deployment.kill(1);
    proxied.refuse(&proxied.to_primary, &["refused"]).await;
    proxied.deployment.stores[&1].wipe();
    proxied.deployment.start_store(1);
    proxied.refuse(&proxied.to_primary, &[AWAY]).await;
    proxied.restart_proxies().await;
    proxied.refuse(&proxied.to_primary, &[AWAY]).await;
    proxied.deployment.stop().await;
}

pub async fn the_agent_of_a_replica_vouches_for_a_primary_without_one<S: Rebuilt>(
    deployment: Deployment<S>,
) {
    let mut proxied = Proxied::start(deployment).await;
    proxied.deployment.drop_agent(1);
    proxied.deployment.drop_agent(2);
    proxied.deployment.servers.stop_all().await;
    proxied.restart_proxies_after_a_cut().await;
    proxied.take_writes().await;
    proxied.deployment.stop().await;
}

/// So it is with agents of 0.3.0, and behind a firewall.
pub async fn agents_that_cannot_be_asked_vouch_through_the_log<S: Rebuilt>(
    mut deployment: Deployment<S>,
) {
    let closed = Host::LOOPBACK.free_address().expect("a port");
    for node in ALL {
        let table = deployment.stores[&node].agent_config(S::SERVICE);
        let tables = format!("advertise = \"{closed}\"\n{table}");
        deployment.launch_agent(node, &tables).await;
    }
    deployment.serving().await;
    let mut proxied = Proxied::start(deployment).await;
    proxied.restart_proxies_after_a_cut().await;
    proxied.deployment.named(AWAY).await;
    proxied.take_writes().await;
    proxied.deployment.stop().await;
}
