//! Makes a stopped server the only one of its cluster, with a state from a backup, a data directory or a topology.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use futures::future::join_all;
use hyper::{Request, StatusCode, Version};
use tenure_core::access::Fingerprint;
use tenure_core::{
    Endpoint, Note, Restore, RestoredIdentities, ServerStatus, State, Timestamp, Topology,
};
use tenure_host::secret;
use tenure_identity::{PrivateKey, decrypt};
use tenure_proto::net::{self, Security};
use tenure_storage::{Backup, DirectoryOwner, Label, types::ServerAddr};
use tokio::time::timeout;

use crate::config::Address;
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
        check_source(&config, &label, &state)?;
        let trusted = trusted_cas(&state);
        let old_servers = old_servers(&config, &state);
        let own_cas: Vec<Fingerprint> = own_keys(&config)?.iter().map(fingerprint).collect();
        let known_cas = [trusted.as_slice(), own_cas.as_slice()].concat();
        check_none_leads(&old_servers, &known_cas).await?;

        let was_open = trusted.is_empty();
        let has_trusted_key = own_cas.iter().any(|ca| trusted.contains(ca));
        let new_keys = if keys.is_new {
            vec![PrivateKey::generate()?]
        } else if was_open || has_trusted_key {
            Vec::new()
        } else {
            find_keys(&label, keys, &trusted)?
        };
        let identities = if keys.is_new {
            RestoredIdentities::Forget
        } else {
            RestoredIdentities::Keep
        };

        let address = ServerAddr {
            raft: advertised(&config.raft),
            api: advertised(&config.api),
        };
        let raft = Endpoint::new(&address.raft).map_err(io::Error::other)?;
        let api = Endpoint::new(&address.api).map_err(io::Error::other)?;
        let restore = restore(actor, identities);
        restore
            .apply(&mut state, config.server, raft, api)
            .map_err(io::Error::other)?;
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
        let owner = DirectoryOwner {
            cluster: self.config.cluster.clone(),
            server: self.config.server.0,
        };
        tenure_storage::restore(
            &self.config.data_dir,
            &self.aside,
            (owner, self.address.clone()),
            &self.state,
            || self.write_keys(),
        )
        .await
    }

    /// Moves the server's earlier secrets aside, and writes the keys of the CAs. Does nothing without new keys.
    fn write_keys(&self) -> io::Result<()> {
        if self.keys.is_empty() {
            return Ok(());
        }
        let file = self.config.ca_keys_file();
        let directory = file.with_file_name("");
        if directory.exists() {
            fs::create_dir_all(&self.aside)?;
            fs::rename(directory, self.aside.join("access"))?;
        }
        let text: String = self.keys.iter().map(PrivateKey::pem).collect();
        secret::write(&file, text.as_bytes())
    }
}

/// Why a restore is refused.
#[derive(Debug, thiserror::Error)]
enum RestoreRefusal {
    #[error(
        "the source is the state of cluster {found}, but this server is configured for cluster {expected}. Restore \
         from another source, or correct `cluster` in the configuration"
    )]
    OtherCluster { found: String, expected: String },
    #[error(
        "the source comes from a server that has never belonged to a cluster, so there is nothing to restore. Use a \
         backup, or the data directory of another server"
    )]
    NeverJoined,
    #[error("the CA's key in this backup is encrypted. Give its passphrase with --passphrase-file")]
    KeyEncrypted,
    #[error(
        "the CA's key is missing. Copy `access/ca.pem` from the data directory of any old server to the same place \
         on this server. If the key is lost, use --new-ca; every node and user must then join again"
    )]
    KeyMissing,
    #[error(
        "the server at {server} still has a quorum, so the cluster needs no restore. Replace the failed server \
         instead (see docs/guides/disaster-recovery.md). To go back to an older state, stop all servers first"
    )]
    StillHasQuorum { server: String },
}

impl From<RestoreRefusal> for io::Error {
    fn from(refusal: RestoreRefusal) -> Self {
        Self::other(refusal)
    }
}

/// Refuses the state of another cluster, and that of a server which never joined one.
fn check_source(config: &ServerConfig, label: &Label, state: &State) -> Result<(), RestoreRefusal> {
    if label.cluster != config.cluster {
        return Err(RestoreRefusal::OtherCluster {
            found: label.cluster.clone(),
            expected: config.cluster.clone(),
        });
    }
    let is_from_topology = label.server == 0;
    if state.servers().is_empty() && !is_from_topology {
        return Err(RestoreRefusal::NeverJoined);
    }
    Ok(())
}

/// The CAs that the cluster trusted. Empty if it was open.
fn trusted_cas(state: &State) -> Vec<Fingerprint> {
    let trusted = state.access().cas.iter().filter(|ca| ca.trusted);
    trusted.map(|ca| ca.key).collect()
}

/// The API addresses of the servers in the restored state, and of those that the configuration lists.
fn old_servers(config: &ServerConfig, state: &State) -> BTreeSet<String> {
    let mut addresses = BTreeSet::new();
    for server in state.servers().values() {
        if server.status == ServerStatus::Admitted {
            addresses.insert(server.api.to_string());
        }
    }
    for server in &config.servers {
        addresses.insert(server.api.clone());
    }
    addresses
}

/// The address at which others reach a port.
fn advertised(address: &Address) -> String {
    match &address.advertise {
        Some(advertise) => advertise.clone(),
        None => address.listen.to_string(),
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

/// The keys of CAs with which the server would start.
fn own_keys(config: &ServerConfig) -> io::Result<Vec<PrivateKey>> {
    // A server reads `access.ca_file` only until it has a credentials file.
    if let Some(file) = &config.access.ca_file
        && !config.credentials_file().exists()
    {
        return PrivateKey::all_in(&secret::read(file)?);
    }
    let file = config.ca_keys_file();
    if !file.exists() {
        return Ok(Vec::new());
    }
    PrivateKey::all_in(&secret::read(&file)?)
}

/// The keys of the trusted CAs that the source has. There is at least one.
fn find_keys(
    label: &Label,
    source: &KeySource,
    trusted: &[Fingerprint],
) -> io::Result<Vec<PrivateKey>> {
    let pem = read_keys(label, source)?;
    let mut keys = PrivateKey::all_in(&pem).unwrap_or_default();
    keys.retain(|key| trusted.contains(&fingerprint(key)));
    if keys.is_empty() {
        return Err(RestoreRefusal::KeyMissing.into());
    }
    Ok(keys)
}

/// The keys in the restored data directory, or else those in the backup, as PEM. Empty if neither has any.
fn read_keys(label: &Label, source: &KeySource) -> io::Result<Vec<u8>> {
    if let Some(file) = &source.file
        && file.exists()
    {
        return secret::read(file);
    }
    if label.keys.is_empty() {
        return Ok(Vec::new());
    }
    match &source.passphrase {
        Some(passphrase) => decrypt(&label.keys, passphrase),
        None => Err(RestoreRefusal::KeyEncrypted.into()),
    }
}

/// Refuses if one of the old servers still has a quorum. Each is asked under every CA, and also without TLS.
async fn check_none_leads(
    servers: &BTreeSet<String>,
    cas: &[Fingerprint],
) -> Result<(), RestoreRefusal> {
    let mut securities = Vec::new();
    for ca in cas {
        if let Some(pin) = ca.0.first_chunk() {
            securities.push(Security::Pinned(*pin));
        }
    }
    securities.push(Security::Plain);

    let mut questions = Vec::new();
    for server in servers {
        for security in &securities {
            questions.push(async move {
                let answer = timeout(ANSWER_WITHIN, has_quorum(server, security)).await;
                matches!(answer, Ok(Ok(true))).then_some(server)
            });
        }
    }
    let answers = join_all(questions).await;
    match answers.into_iter().flatten().next() {
        Some(server) => Err(RestoreRefusal::StillHasQuorum {
            server: server.clone(),
        }),
        None => Ok(()),
    }
}

/// Whether the server answers `GET /ready` with the status 200.
async fn has_quorum(server: &str, security: &Security) -> io::Result<bool> {
    let connection = security.open(server).await?;
    // HTTP/1.0 needs no `Host` header, which the server could refuse.
    let request = Request::get("/ready")
        .version(Version::HTTP_10)
        .body(String::new())
        .map_err(io::Error::other)?;
    let answer = net::request(connection, request)
        .await
        .map_err(io::Error::other)?;
    Ok(answer.status == StatusCode::OK)
}
