//! Makes a stopped server the only one of its cluster, with a state from a backup, a data directory
//! or a topology.

pub(crate) mod call;
mod drill;
pub(crate) mod quorum;
pub(crate) mod sealing;
pub(crate) mod survey;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tenure_core::access::Fingerprint;
use tenure_core::records::{Lineage, ServerStatus};
use tenure_core::state::topology::Topology;
use tenure_core::state::{Restore, RestoredIdentities, State};
use tenure_core::values::{Endpoint, Era, NodeName, Note};
use tenure_host::secret;
use tenure_identity::PrivateKey;
use tenure_storage::{Backup, DirectoryOwner, Label, types::ServerAddr};

use crate::config::Address;
use crate::{ServerConfig, clock};
use quorum::ServerAnswer;
use survey::{NodeAnswer, Survey, Surveyor};

/// Where the keys of the CAs come from, if the server's directory lacks them.
#[derive(Debug, Clone, Default)]
pub struct KeySource {
    /// Authenticates the backup, and decrypts the keys in it.
    pub passphrase: Option<String>,
    /// The keys in the data directory that is restored, or in that of another server.
    pub at_hand: Option<Vec<PrivateKey>>,
    /// Whether to begin a new CA instead. Every node and user must then join again.
    pub is_new: bool,
}

impl KeySource {
    /// Reads a file of keys for [`Self::at_hand`]. None if there is no such file.
    ///
    /// # Errors
    /// The file cannot be read, or holds something else.
    pub fn read(file: &std::path::Path) -> io::Result<Option<Vec<PrivateKey>>> {
        match file.exists() {
            true => PrivateKey::all_in(&secret::read(file)?).map(Some),
            false => Ok(None),
        }
    }
}

/// Whether the source of a restore can have been forged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authenticity {
    /// The passphrase or the CA's key proves the backup, or the source is a directory or a topology
    /// file of the operator.
    Trusted,
    /// Nothing proves the backup, so neither its identities nor its tables of `server.toml` are
    /// restored.
    Unproven,
}

/// A restore that was checked. Nothing is written yet.
#[derive(Debug)]
pub struct RestorePlan {
    /// The state with which the server will start.
    pub state: State,
    /// The state from which it was made.
    pub source: State,
    /// What the earlier servers and the agents have answered.
    pub survey: Survey,
    /// Where the earlier content of the data directory will be.
    pub aside: PathBuf,
    /// Whether the source can have been forged.
    pub authenticity: Authenticity,
    /// Whether the server gives up a CA that the source does not know. The CA that comes back may
    /// have been retired.
    pub reverts_ca: bool,
    /// The keys of CAs to write. Empty if the server has what it needs.
    keys: Vec<PrivateKey>,
    config: ServerConfig,
    address: ServerAddr,
    restore: Restore,
}

impl RestorePlan {
    /// What is left of a cluster that has only its topology.
    ///
    /// # Errors
    /// The topology is invalid.
    pub fn of_topology(cluster: &str, topology: &Topology) -> io::Result<Backup> {
        let state = restore(Note::default(), RestoredIdentities::Keep)?
            .state_of(topology)
            .map_err(io::Error::other)?;
        let label = Label {
            cluster: cluster.to_owned(),
            ..Label::default()
        };
        Ok(Backup {
            label,
            state,
            digest: None,
        })
    }

    /// Checks that the server of `config` can go on with this backup. `actor` goes into the
    /// history. This changes nothing, except that it finishes an earlier restore which was
    /// interrupted.
    ///
    /// # Errors
    /// The backup is forged or of another cluster, a key is missing, or the cluster is alive.
    pub async fn plan(
        config: ServerConfig,
        mut backup: Backup,
        keys: &KeySource,
        actor: Note,
    ) -> io::Result<Self> {
        check_source(&config, &backup.label, &backup.state)?;
        tenure_storage::finish_restore(&config.data_dir)?;
        let own_keys = own_keys(&config)?;
        let (found, authenticity) = authenticate(&mut backup, keys, &own_keys)?;
        let source = backup.state;
        let trusted = trusted_cas(&source);
        let own_cas: Vec<Fingerprint> = own_keys.iter().map(fingerprint).collect();
        let survey = match config.is_isolated {
            true => Survey::default(),
            false => survey(&config, &source, &own_keys, &found).await?,
        };

        let was_open = trusted.is_empty();
        let has_trusted_key = own_cas.iter().any(|ca| trusted.contains(ca));
        let reverts_ca =
            !keys.is_new && !was_open && own_cas.last().is_some_and(|ca| !trusted.contains(ca));
        let new_keys = if keys.is_new {
            vec![PrivateKey::generate()?]
        } else if was_open || has_trusted_key {
            Vec::new()
        } else {
            only_trusted(found, &trusted)?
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
        let mut plan = Self {
            state: State::default(),
            source,
            restore: Restore {
                above: survey.latest_era,
                ..restore(actor, identities)?
            },
            survey,
            aside: tenure_storage::restore_keeps_in(&config.data_dir),
            authenticity,
            reverts_ca,
            keys: new_keys,
            config,
            address,
        };
        plan.declare_gone(BTreeSet::new())?;
        Ok(plan)
    }

    /// Records the operator's word that the machines of these nodes are off, so that the restored
    /// server does not wait for them.
    ///
    /// # Errors
    /// There are too many of them, or no era is left.
    pub fn declare_gone(&mut self, gone: BTreeSet<NodeName>) -> io::Result<()> {
        self.restore.gone = gone;
        let raft = Endpoint::new(&self.address.raft).map_err(io::Error::other)?;
        let api = Endpoint::new(&self.address.api).map_err(io::Error::other)?;
        let mut state = self.source.clone();
        self.restore
            .apply(&mut state, self.config.server, raft, api)
            .map_err(io::Error::other)?;
        self.state = state;
        Ok(())
    }

    /// The address at which clients will reach the server.
    #[must_use]
    pub fn api(&self) -> &str {
        &self.address.api
    }

    /// The commands that the restored hooks run, and the files that they send. The operator must
    /// see these before the restore.
    #[must_use]
    pub fn used_by_hooks(&self) -> Vec<String> {
        let tables = self.state.settings().shared.iter().flatten();
        tables
            .filter(|(_, table)| table.is_restored)
            .flat_map(|(_, table)| crate::config::shared::reach_of_hooks(table))
            .collect()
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
            (owner, self.address.clone()),
            &self.state,
            |directory| self.write_keys(directory),
        )
        .await
    }

    /// Writes the keys of the CAs into a new data directory. Does nothing without new keys.
    fn write_keys(&self, directory: &Path) -> io::Result<()> {
        if self.keys.is_empty() {
            return Ok(());
        }
        let text: String = self.keys.iter().map(PrivateKey::pem).collect();
        secret::write(&ServerConfig::ca_keys_file_in(directory), text.as_bytes())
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
        "this backup was changed after it was written, and its checksums were corrected to hide that. Use another \
         backup, and find out who could write to this file"
    )]
    Forged,
    #[error(
        "this backup has no passphrase. If it was written with one, somebody has changed it, so use another backup. \
         Otherwise leave --passphrase-file out"
    )]
    NoPassphrase,
    #[error(
        "the source is not a backup, so the passphrase proves nothing about it. If you trust it, leave \
         --passphrase-file out"
    )]
    NotABackup,
    #[error(
        "this backup was not signed with the newest key in `access/ca.pem`. It was changed, or belongs to another key. \
         Give its passphrase with --passphrase-file. If this server was set up anew, move its directory `access` away, and \
         copy `access/ca.pem` from an old server"
    )]
    NotSigned,
    #[error(
        "the CA's key is missing. Copy `access/ca.pem` from the data directory of any old server to the same place \
         on this server. If the key is lost, use --new-ca; every node and user must then join again"
    )]
    KeyMissing,
    #[error(
        "the server at {server} still has a quorum, so the cluster needs no restore. To go on with a recovery, run \
         `tenure recover` there without a file. To go back to an older state, stop all servers first"
    )]
    StillHasQuorum { server: String },
    #[error(
        "the agent of {node} still hears a leader, so the cluster is alive, and this machine is cut off from its \
         servers. Repair the network, and run `tenure status` on {node} meanwhile"
    )]
    StillLed { node: NodeName },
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

/// The API addresses of the servers in the restored state, and of those that the configuration
/// lists.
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

fn restore(actor: Note, identities: RestoredIdentities) -> io::Result<Restore> {
    Ok(Restore {
        actor,
        stamp: clock::wall(),
        lineage: Lineage(random()?.max(1)),
        identities,
        above: Era(0),
        gone: BTreeSet::new(),
    })
}

fn random() -> io::Result<u64> {
    getrandom::u64().map_err(|why| io::Error::other(why.to_string()))
}

fn fingerprint(key: &PrivateKey) -> Fingerprint {
    key.public().fingerprint()
}

/// The keys of CAs with which the server would start.
fn own_keys(config: &ServerConfig) -> io::Result<Vec<PrivateKey>> {
    // A server reads `access.ca_file` only until it has keys of its own.
    if let Some(file) = &config.access.ca_file
        && !config.credentials_file().exists()
        && !config.ca_keys_file().exists()
    {
        return PrivateKey::all_in(&secret::read(file)?);
    }
    Ok(KeySource::read(&config.ca_keys_file())?.unwrap_or_default())
}

/// Proves a backup by the passphrase, or else by the keys at hand, and decrypts its tables. Returns
/// the keys of its CAs.
fn authenticate(
    backup: &mut Backup,
    source: &KeySource,
    own_keys: &[PrivateKey],
) -> io::Result<(Vec<PrivateKey>, Authenticity)> {
    let at_hand = source.at_hand.as_deref().unwrap_or(own_keys).to_vec();
    if backup.digest.is_none() {
        if source.passphrase.is_some() {
            return Err(RestoreRefusal::NotABackup.into());
        }
        return Ok((at_hand, Authenticity::Trusted));
    }
    let is_open = at_hand.is_empty() && backup.state.access() == &Default::default();
    let keys = match &source.passphrase {
        Some(passphrase) => sealing::authenticate_backup(backup, passphrase)?,
        None if sealing::is_signed(backup, &at_hand) => at_hand,
        None if source.is_new || is_open => {
            sealing::drop_tables(backup);
            return Ok((Vec::new(), Authenticity::Unproven));
        }
        None if !at_hand.is_empty() => return Err(RestoreRefusal::NotSigned.into()),
        None if backup.label.keys.is_empty() => return Err(RestoreRefusal::KeyMissing.into()),
        None => return Err(RestoreRefusal::KeyEncrypted.into()),
    };
    sealing::open_tables(backup, &keys);
    Ok((keys, Authenticity::Trusted))
}

/// Those of the keys that belong to trusted CAs. There is at least one.
fn only_trusted(
    mut keys: Vec<PrivateKey>,
    trusted: &[Fingerprint],
) -> Result<Vec<PrivateKey>, RestoreRefusal> {
    keys.retain(|key| trusted.contains(&fingerprint(key)));
    if keys.is_empty() {
        return Err(RestoreRefusal::KeyMissing);
    }
    Ok(keys)
}

/// Asks the machines of `state`, and refuses if an answer shows that their cluster is alive.
async fn survey(
    config: &ServerConfig,
    state: &State,
    own_keys: &[PrivateKey],
    found: &[PrivateKey],
) -> io::Result<Survey> {
    let mut securities = quorum::securities(state);
    // The servers may have moved on to this CA since the backup.
    securities.extend(
        own_keys
            .last()
            .and_then(|key| quorum::pinned(&fingerprint(key))),
    );
    let key_of = |ca: &Fingerprint| {
        found
            .iter()
            .chain(own_keys)
            .find(|key| fingerprint(key) == *ca)
    };
    let keys = Vec::from_iter(trusted_cas(state).iter().filter_map(key_of).cloned());
    let surveyor = Surveyor::new(&config.cluster, state, &keys)?;
    let servers = old_servers(config, state);
    let survey = Survey::take(state, &servers, &securities, surveyor.as_ref()).await;
    let mut servers = survey.servers.iter();
    if let Some((server, _)) = servers.find(|(_, answer)| **answer == ServerAnswer::Quorum) {
        let server = server.clone();
        return Err(RestoreRefusal::StillHasQuorum { server }.into());
    }
    let mut nodes = survey.nodes.iter();
    if let Some((node, _)) = nodes.find(|(_, answer)| **answer == NodeAnswer::Led) {
        let node = node.clone();
        return Err(RestoreRefusal::StillLed { node }.into());
    }
    Ok(survey)
}
