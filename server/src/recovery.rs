//! Makes a stopped server the only one of its cluster, with a state from a backup, a data directory or a topology.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use futures::future::join_all;
use tenure_core::access::Fingerprint;
use tenure_core::{
    Endpoint, Note, Restore, RestoredIdentities, ServerStatus, State, Timestamp, Topology,
};
use tenure_proto::identity::{PrivateKey, decrypt};
use tenure_proto::{net::Security, secret};
use tenure_storage::{Backup, DirectoryOwner, Label, types::ServerAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{ServerConfig, clock};

/// How long an old server may take to say whether it has a quorum.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Where the keys of the CAs come from, if the server's directory lacks them.
#[derive(Debug, Clone, Default)]
pub struct KeySource {
    /// Decrypts the keys in the backup.
    pub passphrase: Option<String>,
    /// The file of keys in the data directory that is restored.
    pub file: Option<PathBuf>,
    /// Whether to begin a new CA instead. Every node and user must then join again.
    pub is_new: bool,
}

/// A restore that was checked. Nothing is written yet.
#[derive(Debug)]
pub struct RestorePlan {
    /// The state with which the server will start.
    pub state: State,
    /// The API addresses of the earlier servers. Agents know only these.
    pub old_servers: BTreeSet<String>,
    /// Where the earlier content of the data directory will be.
    pub aside: PathBuf,
    /// The keys of CAs to write. Empty if the server has what it needs.
    keys: Vec<PrivateKey>,
    config: ServerConfig,
    address: ServerAddr,
}

impl RestorePlan {
    /// What is left of a cluster that has only its topology.
    ///
    /// # Errors
    /// The topology is invalid.
    pub fn of_topology(cluster: &str, topology: &Topology) -> io::Result<Backup> {
        let state = restore(Note::default(), RestoredIdentities::Keep)
            .state_of(topology)
            .map_err(io::Error::other)?;
        let label = Label {
            cluster: cluster.to_owned(),
            server: 0,
            current_at: None,
            keys: Vec::new(),
        };
        Ok(Backup { label, state })
    }

    /// Checks that the server of `config` can go on with this backup. `actor` goes into the history.
    ///
    /// # Errors
    /// The backup is of another cluster, a key is missing, or an old server still has a quorum.
    pub async fn plan(
        config: ServerConfig,
        backup: Backup,
        keys: &KeySource,
        actor: Note,
    ) -> io::Result<Self> {
        let Backup { label, mut state } = backup;
        if label.cluster != config.cluster {
            let (theirs, ours) = (&label.cluster, &config.cluster);
            return Err(io::Error::other(format!(
                "this is the state of cluster {theirs}, and this server belongs to {ours}"
            )));
        }
        if state.servers().is_empty() && label.server != 0 {
            return Err(io::Error::other(
                "that server has never belonged to a cluster: name another source",
            ));
        }
        let trusted = state.access().cas.iter().filter(|it| it.trusted);
        let trusted = Vec::from_iter(trusted.map(|it| it.key));
        let admitted = state
            .servers()
            .values()
            .filter(|it| it.status == ServerStatus::Admitted);
        let listed = config.servers.iter().map(|it| it.api.clone());
        let old_servers: BTreeSet<String> = admitted
            .map(|it| it.api.to_string())
            .chain(listed)
            .collect();
        let own = own_keys(&config)?;
        let pins = Vec::from_iter(trusted.iter().copied().chain(own.iter().map(fingerprint)));
        check_none_leads(&old_servers, &pins).await?;
        let new_keys = match keys.is_new {
            true => vec![PrivateKey::generate()?],
            false
                if trusted.is_empty()
                    || own.iter().any(|it| trusted.contains(&fingerprint(it))) =>
            {
                Vec::new()
            }
            false => find_keys(&label, keys, &trusted)?,
        };
        let address = |it: &crate::config::Address| {
            it.advertise
                .clone()
                .unwrap_or_else(|| it.listen.to_string())
        };
        let address = ServerAddr {
            raft: address(&config.raft),
            api: address(&config.api),
        };
        let endpoint = |it: &str| Endpoint::new(it).map_err(io::Error::other);
        let identities = if keys.is_new {
            RestoredIdentities::Forget
        } else {
            RestoredIdentities::Keep
        };
        let restore = restore(actor, identities);
        let applied = restore.apply(
            &mut state,
            config.server,
            endpoint(&address.raft)?,
            endpoint(&address.api)?,
        );
        applied.map_err(io::Error::other)?;
        let aside = config
            .data_dir
            .join(format!("before-restore-{}", restore.stamp.0));
        Ok(Self {
            state,
            old_servers,
            aside,
            keys: new_keys,
            config,
            address,
        })
    }

    /// The address at which clients will reach the server.
    #[must_use]
    pub fn api(&self) -> &str {
        &self.address.api
    }

    /// Writes the data directory. Blocks the thread.
    ///
    /// # Errors
    /// The server runs, or the disk fails. A retry is safe.
    pub async fn carry_out(&self) -> io::Result<()> {
        let Self { config, aside, .. } = self;
        let write_keys = || {
            if self.keys.is_empty() {
                return Ok(());
            }
            let directory = config.ca_keys_file().with_file_name("");
            if directory.exists() {
                fs::create_dir_all(aside)?;
                fs::rename(directory, aside.join("access"))?;
            }
            let text: String = self.keys.iter().map(PrivateKey::pem).collect();
            secret::write(&config.ca_keys_file(), text.as_bytes())
        };
        let identity = DirectoryOwner {
            cluster: config.cluster.clone(),
            server: config.server.0,
        };
        tenure_storage::restore(
            &config.data_dir,
            aside,
            (identity, self.address.clone()),
            &self.state,
            write_keys,
        )
        .await
    }
}

fn restore(actor: Note, identities: RestoredIdentities) -> Restore {
    let stamp: Timestamp = clock::wall();
    Restore {
        actor,
        stamp,
        identities,
    }
}

fn fingerprint(key: &PrivateKey) -> Fingerprint {
    key.public().fingerprint()
}

/// The keys with which the server would start.
fn own_keys(config: &ServerConfig) -> io::Result<Vec<PrivateKey>> {
    let given = config
        .access
        .ca_file
        .clone()
        .filter(|_| !config.credentials_file().exists());
    let file = given.or(Some(config.ca_keys_file()).filter(|it| it.exists()));
    file.map_or(Ok(Vec::new()), |it| PrivateKey::all_in(&secret::read(&it)?))
}

fn find_keys(
    label: &Label,
    source: &KeySource,
    trusted: &[Fingerprint],
) -> io::Result<Vec<PrivateKey>> {
    let pem = match (&source.file, &source.passphrase, label.keys.is_empty()) {
        (Some(file), _, _) if file.exists() => secret::read(file)?,
        (_, Some(passphrase), false) => decrypt(&label.keys, passphrase)?,
        (_, None, false) => {
            return Err(io::Error::other(
                "the CA's key in this backup is encrypted: give --passphrase-file",
            ));
        }
        (_, _, true) => Vec::new(),
    };
    let mut keys = PrivateKey::all_in(&pem).unwrap_or_default();
    keys.retain(|it| trusted.contains(&fingerprint(it)));
    if keys.is_empty() {
        return Err(io::Error::other(
            "the CA's key is missing: put `access/ca.pem` of any old server into this server's data \
             directory. If it is lost, give --new-ca; every node and user must then join again",
        ));
    }
    Ok(keys)
}

async fn check_none_leads(servers: &BTreeSet<String>, cas: &[Fingerprint]) -> io::Result<()> {
    let pinned = cas.iter().filter_map(|it| it.0.first_chunk().copied());
    let ways = Vec::from_iter(pinned.map(Security::Pinned).chain([Security::Plain]));
    let all = servers
        .iter()
        .flat_map(|server| ways.iter().map(move |way| (server, way)));
    let ask = async |(server, way): (&String, _)| {
        matches!(
            tokio::time::timeout(ANSWER_WITHIN, has_quorum(server, way)).await,
            Ok(Ok(true))
        )
        .then(|| server.clone())
    };
    match join_all(all.map(ask)).await.into_iter().flatten().next() {
        None => Ok(()),
        Some(server) => Err(io::Error::other(format!(
            "the server at {server} still has a quorum, so nothing is lost: replace the failed server instead \
             (docs/guides/disaster-recovery.md). To go back to an older state, stop all servers first"
        ))),
    }
}

async fn has_quorum(server: &str, security: &Security) -> io::Result<bool> {
    let (mut wire, mut answer) = (security.open(server).await?, [0; 12]);
    wire.write_all(b"GET /ready HTTP/1.0\r\n\r\n").await?;
    wire.flush().await?;
    wire.read_exact(&mut answer).await?;
    Ok(answer.ends_with(b" 200"))
}
