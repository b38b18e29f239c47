//! Real and forged identities for a secure cluster.

use std::fmt::{Debug, Display};
use std::path::PathBuf;

use tenure_client::access::{Enrolled, Invitation, JoinDetails, TokenOptions};
use tenure_client::{Client, Consistency, Credentials, Error};
use tenure_core::access::{AccessRole, Principal};
use tenure_core::records::{Policy, ServiceKind};
use tenure_core::values::{NodeId, Revision, ServiceName};
use tenure_identity::{CredentialsFile, PrivateKey, Signer};
use testkit::cluster::{Cluster, Options, Timing, binary};
use testkit::deployment::{config::CLUSTER, operator};
use testkit::wait::Wait;

pub const WAIT: Wait = Wait::seconds(60).every_ms(50);

pub async fn start(options: Options) -> Cluster {
    Cluster::start(options).await.expect("a cluster")
}

/// What the tests of access do to a cluster. Every failure panics, except that of `join`.
pub trait Identities {
    async fn enrol(&self, role: AccessRole, name: &str, services: &[&str]) -> Credentials;
    async fn invite(&self, options: TokenOptions) -> String;
    async fn join(&self, line: &str, place: JoinDetails, file: &str) -> Result<Enrolled, Error>;
    /// Joins a server that never runs, and returns its credentials file.
    async fn enrol_server(&self) -> Credentials;
    async fn add_service(&self, name: &str, kind: ServiceKind);
    /// The file of a credentials file.
    fn file(&self, name: &str) -> PathBuf;
    /// The cluster's first CA, as stolen by a thief.
    fn ca(&self) -> Signer;
    /// A certificate for a new key that the state does not have. Its owner trusts the real servers.
    fn forge(&self, by: &Signer, name: &str) -> Credentials;
    /// Copies a credentials file, as a thief would.
    fn copy(&self, credentials: &Credentials, name: &str) -> Credentials;
}

impl Identities for Cluster {
    fn file(&self, name: &str) -> PathBuf {
        self.admin().credentials_file(name)
    }

    async fn enrol(&self, role: AccessRole, name: &str, services: &[&str]) -> Credentials {
        let credentials = self.admin().enrol(role, name, services).await;
        credentials.expect("it joins")
    }

    async fn invite(&self, options: TokenOptions) -> String {
        self.client()
            .access()
            .invite(&options)
            .await
            .expect("a join token")
    }

    async fn join(&self, line: &str, place: JoinDetails, file: &str) -> Result<Enrolled, Error> {
        Invitation::parse(line)?
            .join(place, &self.file(file), patient(None))
            .await
    }

    async fn enrol_server(&self) -> Credentials {
        let line = self.invite(TokenOptions::new(AccessRole::Server, "")).await;
        let place = JoinDetails::Server {
            raft: endpoint("127.0.0.1:1"),
            api: endpoint("127.0.0.1:2"),
        };
        self.join(&line, place, "server")
            .await
            .expect("it joins")
            .credentials
    }

    async fn add_service(&self, name: &str, kind: ServiceKind) {
        let added = operator::add_service(
            self.client(),
            &service(name),
            Policy::default_for(kind),
            WAIT,
        )
        .await;
        added.expect("a service");
    }

    fn ca(&self) -> Signer {
        let pem = std::fs::read(self.file("ca")).expect("the file");
        let key = PrivateKey::all_in(&pem).expect("a key").remove(0);
        Signer {
            cluster: CLUSTER.to_owned(),
            key,
        }
    }

    fn forge(&self, by: &Signer, name: &str) -> Credentials {
        let (key, who) = (
            PrivateKey::generate().expect("a key"),
            Principal::parse(name).expect("a name"),
        );
        let path = self.file(&key.public().fingerprint().to_string());
        let chain = vec![
            by.issue(&who, &key.public(), Revision(u64::MAX), &[])
                .expect("a certificate"),
            by.ca(None).expect("a CA").certificate,
        ];
        let real = CredentialsFile::read(
            self.client()
                .credentials()
                .expect("a credentials file")
                .path(),
        )
        .expect("a file");
        CredentialsFile { key, chain, ..real }
            .write(&path)
            .expect("written");
        Credentials::load(path).expect("a credentials file")
    }

    fn copy(&self, credentials: &Credentials, name: &str) -> Credentials {
        std::fs::copy(credentials.path(), self.file(name)).expect("a copy");
        Credentials::load(self.file(name)).expect("a credentials file")
    }
}

pub fn tenure() -> PathBuf {
    binary::tenure().expect("the program")
}

pub fn other_ca() -> Signer {
    Signer {
        cluster: CLUSTER.to_owned(),
        key: PrivateKey::generate().expect("a key"),
    }
}

/// Client options with long timeouts.
pub fn patient(credentials: Option<Credentials>) -> tenure_client::Options {
    Timing::Relaxed
        .client_options()
        .with_credentials(credentials)
}

pub fn client(credentials: &Credentials) -> Client {
    Client::new([], patient(Some(credentials.clone()))).expect("a client")
}

pub fn service(name: &str) -> ServiceName {
    ServiceName::new(name).expect("a name")
}

pub fn endpoint(at: impl Display) -> tenure_core::values::Endpoint {
    tenure_core::values::Endpoint::new(&at.to_string()).expect("an address")
}

pub fn node_of(credentials: &Credentials) -> NodeId {
    let Principal::Node(id) = credentials.principal() else {
        panic!("{credentials:?} is no node")
    };
    id
}

/// The findings, one on each line.
pub async fn findings(client: &Client) -> Result<String, Error> {
    let status = client.admin().status(Consistency::Linearizable).await?;
    let lines = status.findings.iter().map(|finding| {
        format!(
            "{} [{}] {finding}\n",
            finding.severity,
            finding.what.runbook()
        )
    });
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
