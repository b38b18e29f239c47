//! A cluster inside the test's process.

use std::{io, path::Path, thread, time::Duration};
use tenure_client::{Client, Error, Options, ops::values};
use tenure_free_ports::free_ports;
use tenure_server::{Server, ServerConfig, StartError};
use tokio::sync::oneshot;

/// Tests often share a busy machine.
const CALL_WITHIN: Duration = Duration::from_secs(30);

/// Why a test cluster did not start. A retry is safe.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TestClusterError {
    /// The machine could not provide a directory, a port or a thread.
    #[error("the test cluster could not be set up: {0}")]
    SetUp(#[from] io::Error),
    /// The server did not start.
    #[error("the test cluster's server did not start: {0}")]
    Server(#[from] Box<StartError>),
    /// The server does not answer.
    #[error("the test cluster does not answer: {0}")]
    Client(#[from] Error),
}

/// A cluster of one real server, without TLS, on free loopback ports and in a temporary directory.
///
/// Tests may run side by side, each with its own cluster. Dropping the cluster stops the server and
/// removes the directory, which can block for a few seconds while clients are connected.
/// [`stop`](Self::stop) does the same without blocking.
#[derive(Debug)]
pub struct TestCluster {
    client: Client,
    address: String,
    server: ServerThread,
}

impl TestCluster {
    /// Starts the server, and waits until the cluster accepts changes.
    ///
    /// # Errors
    /// [`TestClusterError`] says which part has failed.
    pub async fn start() -> Result<Self, TestClusterError> {
        let ports = free_ports(2).map_err(io::Error::other)?;
        let [raft, address] = [ports[0], ports[1]].map(|port| format!("127.0.0.1:{port}"));
        let server = ServerThread::start(&raft, &address).await?;
        let options = Options::default().with_deadline(CALL_WITHIN);
        let client = Client::connect([address.clone()], options).await?;
        // A linearizable read waits for the first leader.
        client.ops().state(&[], &[]).await?;
        Ok(Self {
            client,
            address,
            server,
        })
    }

    /// A client with every right. It may join as any node.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// The server's address as `HOST:PORT`, for example for `TENURE_SERVERS` of a child process.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Adds a service. `settings` are those of `tenure service add`, such as
    /// `"kind=primary stateless=true"`.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the name or a setting is invalid, and [`Error::Rejected`] when the
    /// name is in use.
    pub async fn add_service(&self, name: &str, settings: &str) -> Result<(), Error> {
        let mut pairs = Vec::new();
        for setting in settings.split_whitespace() {
            let invalid = || Error::Invalid(format!("write {setting:?} as KEY=VALUE"));
            let (key, value) = setting.split_once('=').ok_or_else(invalid)?;
            pairs.push((key.to_owned(), value.to_owned()));
        }
        let policy = values::new_policy(&pairs)?;
        self.client
            .admin()
            .add_service(name, policy)
            .await
            .map(drop)
    }

    /// Stops the server and removes its data. Clients and nodes live on, so a test can see how they
    /// bear the loss.
    pub async fn stop(self) {
        let _stopped = tokio::task::spawn_blocking(move || drop(self.server)).await;
    }
}

/// The server has its own runtime, because `drop` blocks that of the test while it waits for the
/// shutdown.
#[derive(Debug)]
struct ServerThread {
    /// Dropping this stops the server.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<thread::JoinHandle<()>>,
}

impl ServerThread {
    async fn start(raft: &str, api: &str) -> Result<Self, TestClusterError> {
        let directory = tempfile::tempdir()?;
        let config = config(&directory.path().join("server"), raft, api)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (stop, stopped) = oneshot::channel();
        let (tell, started) = oneshot::channel();
        let serve = async move {
            match Server::start(config).await {
                Ok(running) => {
                    drop(tell.send(Ok(())));
                    let _dropped = stopped.await;
                    running.shutdown().await;
                }
                Err(error) => drop(tell.send(Err(Box::new(error)))),
            }
        };
        let thread = thread::Builder::new().spawn(move || {
            runtime.block_on(serve);
            drop(runtime);
            drop(directory);
        })?;
        let server = Self {
            stop: Some(stop),
            thread: Some(thread),
        };
        started.await.map_err(io::Error::other)??;
        Ok(server)
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _panic_was_printed = thread.join();
        }
    }
}

fn config(data_dir: &Path, raft: &str, api: &str) -> io::Result<ServerConfig> {
    let data_dir = toml::Value::from(data_dir.display().to_string());
    let text = format!(
        r#"
        cluster = "test"
        server = 1
        data_dir = {data_dir}
        access.open = true
        raft.listen = "{raft}"
        api.listen = "{api}"
        servers = [{{ id = 1, raft = "{raft}", api = "{api}" }}]
        "#
    );
    ServerConfig::parse(Path::new("server.toml"), &text).map_err(io::Error::other)
}
