//! Secure servers with an admin, and ways to make real and forged identities.

use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;
use tenure_client::access::{Enrolled, Invitation, Place, Terms};
use tenure_client::{Client, Consistency, Error, Login, Options};
use tenure_core::access::{Principal, Role};
use tenure_core::{Kind, NodeId, Policy, Revision, ServiceName};
use tenure_proto::identity::{LoginFile, PrivateKey, Signer};
use testkit::cluster::binary;
use testkit::failover::network::Host;
use testkit::process::Process;
use testkit::site::secure;
use testkit::site::{config::CLUSTER, launcher::Launcher, operator};
use testkit::wait::Wait;

pub const WAIT: Wait = Wait::seconds(60).every_ms(50);

pub struct World {
    pub servers: Vec<Process>,
    pub apis: Vec<SocketAddr>,
    /// A client with the admin login of server 1.
    pub root: Client,
    pub launcher: Launcher,
    _dir: TempDir,
}

impl World {
    /// Returns when the state has the keys of all servers.
    pub async fn start(servers: usize) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let launcher = Launcher {
            secure: true,
            ..Launcher::new(dir.path(), None)
        };
        let hosts = vec![Host::LOOPBACK; servers];
        let (servers, apis) = launcher.servers(&tenure(), &hosts).expect("servers");
        let login = launcher.admin().await.expect("the login of server 1");
        let root =
            Client::new(apis.iter().map(ToString::to_string), patient(login)).expect("a client");
        secure::wait_for_keys(&launcher, &apis)
            .await
            .expect("a cluster");
        Self {
            servers,
            apis,
            root,
            launcher,
            _dir: dir,
        }
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.launcher.dir.join(format!("{name}.pem"))
    }

    pub async fn enrol(&self, role: Role, name: &str, services: &[&str]) -> Login {
        let services = services.iter().copied().map(service).collect();
        let terms = Terms::new(role, name).with_services(services);
        secure::enrol(&self.root, &terms, &self.file(name))
            .await
            .expect("it joins")
    }

    pub async fn invite(&self, terms: Terms) -> String {
        self.root.access().invite(&terms).await.expect("an invite")
    }

    pub async fn join(&self, line: &str, place: Place, file: &str) -> Result<Enrolled, Error> {
        Invitation::parse(line)?
            .join(place, &self.file(file), patient(None))
            .await
    }

    /// Joins a server that never runs, and returns its login.
    pub async fn enrol_server(&self) -> Login {
        let line = self.invite(Terms::new(Role::Server, "")).await;
        let place = Place::Server {
            raft: endpoint("127.0.0.1:1"),
            api: endpoint("127.0.0.1:2"),
        };
        self.join(&line, place, "server")
            .await
            .expect("it joins")
            .login
    }

    pub async fn add_service(&self, name: &str, kind: Kind) {
        let added =
            operator::add_service(&self.root, &service(name), Policy::default_for(kind), WAIT)
                .await;
        added.expect("a service");
    }

    /// The cluster's first authority, as stolen by a thief.
    pub fn authority(&self) -> Signer {
        let pem = std::fs::read(self.file("authority")).expect("the file");
        let key = PrivateKey::all_in(&pem).expect("a key").remove(0);
        Signer {
            cluster: CLUSTER.to_owned(),
            key,
        }
    }

    /// A certificate for a new key that the state does not have. Its owner trusts the real servers.
    pub fn forge(&self, by: &Signer, name: &str) -> Login {
        let (key, who) = (
            PrivateKey::generate().expect("a key"),
            Principal::parse(name).expect("a name"),
        );
        let path = self.file(&key.public().fingerprint().to_string());
        let chain = vec![
            by.issue(&who, &key.public(), Revision(u64::MAX), &[])
                .expect("a certificate"),
            by.authority(None).expect("an authority").certificate,
        ];
        let real = LoginFile::read(self.root.login().expect("a login").path()).expect("a file");
        LoginFile { key, chain, ..real }
            .write(&path)
            .expect("written");
        Login::load(path).expect("a login")
    }

    /// Copies a login file, as a thief would.
    pub fn copy(&self, login: &Login, name: &str) -> Login {
        std::fs::copy(login.path(), self.file(name)).expect("a copy");
        Login::load(self.file(name)).expect("a login")
    }
}

pub fn tenure() -> PathBuf {
    binary::tenure().expect("the program")
}

pub fn other_authority() -> Signer {
    Signer {
        cluster: CLUSTER.to_owned(),
        key: PrivateKey::generate().expect("a key"),
    }
}

/// Client options with long timeouts. On a busy machine, a retry would turn a refusal into an unknown outcome.
pub fn patient(login: Option<Login>) -> Options {
    let long = Duration::from_secs(10);
    secure::options(login)
        .with_deadline(3 * long)
        .with_attempt(long)
        .with_connect(long)
}

pub fn client(login: &Login) -> Client {
    Client::new([], patient(Some(login.clone()))).expect("a client")
}

pub fn service(name: &str) -> ServiceName {
    ServiceName::new(name).expect("a name")
}

pub fn endpoint(at: impl Display) -> tenure_core::Endpoint {
    tenure_core::Endpoint::new(&at.to_string()).expect("an address")
}

pub fn node_of(login: &Login) -> NodeId {
    let Principal::Node(id) = login.principal() else {
        panic!("{login:?} is no node")
    };
    id
}

/// The findings, one on each line.
pub async fn findings(client: &Client) -> Result<String, Error> {
    let status = client.admin().status(Consistency::Linearizable).await?;
    let lines = status
        .findings
        .iter()
        .map(|it| format!("{} {}: {}\n", it.severity, it.subject, it.what));
    Ok(lines.collect())
}

#[track_caller]
pub fn says(text: impl Display, words: &str) {
    assert!(
        text.to_string().contains(words),
        "{words:?} is not in: {text}"
    );
}

#[track_caller]
pub fn refused<T: Debug>(result: Result<T, impl Display>, words: &str) {
    match result {
        Ok(done) => panic!("not refused with {words:?}: {done:?}"),
        Err(error) => says(error, words),
    }
}
