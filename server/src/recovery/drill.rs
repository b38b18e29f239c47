//! Restores a backup on a server that talks to nobody, to show that a real restore would work.

use std::io;
use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::state::{State, invariants};
use tenure_core::values::{Era, Millis, Note};
use tenure_storage::Backup;
use tokio::time::{sleep, timeout};

use super::{KeySource, RestorePlan, ServerAnswer, quorum};
use crate::{Running, Server, ServerConfig};

const READY_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl RestorePlan {
    /// Restores a backup into the empty `directory`, starts a server from it, checks that server,
    /// and stops it again.
    ///
    /// The server listens on random ports of the loopback address. It connects to nobody, and runs
    /// no hook and no scheduled backup. Delete `directory` afterwards, because it contains the CA's
    /// key.
    ///
    /// # Errors
    /// Why a real restore of this backup would fail. A retry is safe.
    pub fn drill<'a>(
        backup: Backup,
        keys: &'a KeySource,
        directory: &'a Path,
    ) -> BoxFuture<'a, io::Result<Self>> {
        Box::pin(async move {
            let config = isolated_config(&backup, directory)?;
            let plan = Self::plan(config.clone(), backup, keys, Note::default()).await?;
            plan.carry_out().await?;
            let server = Server::start(config).await.map_err(io::Error::other)?;
            let checked = check(&server, &plan.state).await;
            server.shutdown().await;
            checked.map(|()| plan)
        })
    }
}

fn isolated_config(backup: &Backup, directory: &Path) -> io::Result<ServerConfig> {
    let cluster = toml::Value::from(backup.label.cluster.as_str());
    let server = Era(backup.state.era().0 + 1).first_server();
    let text = format!(
        "cluster = {cluster}\nserver = {server}\ndata_dir = 'drill'\njoin = true\n\
         api = {{ listen = '127.0.0.1:0', advertise = 'drill.invalid:1' }}\n\
         raft = {{ listen = '127.0.0.1:0', advertise = 'drill.invalid:2' }}\n"
    );
    Ok(ServerConfig {
        data_dir: directory.to_owned(),
        is_isolated: true,
        ..ServerConfig::parse(directory, &text).map_err(io::Error::other)?
    })
}

async fn check(server: &Running, restored: &State) -> io::Result<()> {
    let (reader, api) = (server.consensus().reader(), server.api_addr().to_string());
    // The answer also proves that the server's certificate comes from the CA that the nodes trust.
    let is_ready = async {
        while quorum::ask(&api, &reader.read(quorum::securities)).await != ServerAnswer::Quorum {
            sleep(LOOK_EVERY).await;
        }
    };
    timeout(READY_WITHIN, is_ready).await.map_err(|_| {
        let within = Millis::from(READY_WITHIN);
        io::Error::other(format!(
            "the restored server was not ready within {within}. Try the drill with another backup"
        ))
    })?;
    let loaded = reader.read(State::clone);
    let is_complete =
        loaded.nodes() == restored.nodes() && loaded.services() == restored.services();
    let why = match invariants::check(&loaded).first() {
        Some(violation) => violation.to_string(),
        None if is_complete => return Ok(()),
        None => "its nodes or services differ from those of the backup".to_owned(),
    };
    Err(io::Error::other(format!(
        "the restored state is not consistent ({why}). Take a new backup, and report this as a bug"
    )))
}
