//! Backups, on request and by schedule. A backup is encoded from the state in memory, so it works
//! whatever has become of the data directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures::{Stream, future::OptionFuture};
use tenure_core::access::Fingerprint;
use tenure_core::state::State;
use tenure_core::values::{Millis, Timestamp};
use tenure_host::secret;
use tenure_storage::{Label, NewBackup, work};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{read::Reads, refusal};
use crate::clock;
use crate::config::backup::Schedule;
use crate::consensus::Consensus;
use crate::meters::backups::{BackupStatus, LOOK_EVERY};
use crate::recovery::sealing;

/// Each download holds a whole backup in memory, so more of them at once could exhaust it.
const DOWNLOADS_MAX: usize = 4;
/// How long a caller may take to read the next piece.
const READ_WITHIN: Duration = Duration::from_secs(30);

/// A state that no quorum has confirmed for this long may lack changes.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// Gives backups to callers.
pub(super) struct Downloads(Arc<Semaphore>);

impl Default for Downloads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(DOWNLOADS_MAX)))
    }
}

impl Downloads {
    pub(super) fn begin(
        &self,
        consensus: Consensus,
        reads: Reads,
        passphrase: Option<String>,
    ) -> Result<impl Stream<Item = io::Result<Bytes>> + use<>, Status> {
        let turn = self.0.clone().try_acquire_owned();
        let turn = turn.map_err(|_| {
            refusal::overloaded("this server is sending other backups; try again shortly")
        })?;
        let lacks_keys = consensus
            .access()
            .is_some_and(|access| access.keyring.signers().is_empty());
        if lacks_keys || consensus.reader().read(|state| state.servers().is_empty()) {
            return Err(refusal::no_quorum(
                "this server has not loaded the cluster's state yet; ask another server",
            ));
        }
        // A daily job would replace the newest backup by the old state of what may be a mere copy.
        if consensus.reader().read(State::awaits_agents) {
            return Err(refusal::awaits_agents());
        }
        let (sender, pieces) = mpsc::channel(1);
        tokio::spawn(async move {
            let _turn = turn;
            // Without a quorum, the state at hand is the best that there is, and the label says how
            // old it is.
            let _stale = reads.read(None, |_| ()).await;
            let file = match encode(&consensus, &reads, passphrase).await {
                Ok(file) => file,
                Err(why) => return drop(sender.send(Err(why)).await),
            };
            for piece in file {
                if sender.send_timeout(Ok(piece), READ_WITHIN).await.is_err() {
                    return;
                }
            }
        });
        Ok(ReceiverStream::new(pieces))
    }
}

/// The bytes of a backup's file.
async fn encode(
    consensus: &Consensus,
    reads: &Reads,
    passphrase: Option<String>,
) -> io::Result<Vec<Bytes>> {
    let signers = consensus
        .access()
        .map(|access| access.keyring.signers())
        .unwrap_or_default();
    if consensus.is_secure() && signers.is_empty() {
        return Err(io::Error::other(
            "this server has not received the CA's key yet",
        ));
    }
    let cas = Vec::from_iter(signers.into_iter().map(|signer| signer.key));
    let age = u64::try_from(reads.age().as_millis()).ok();
    let label = Label {
        cluster: consensus.cluster().to_owned(),
        server: consensus.id().0,
        current_at: age.map(|age| Timestamp(clock::wall().0.saturating_sub(age))),
        may_be_stale: reads.age() > STALE_AFTER,
        ..Label::default()
    };
    // The copy shares all records and catalogs with the state, so the log goes on while it is
    // encoded.
    let state = consensus.reader().read(State::clone);
    work::blocking(move || sealing::seal(label, state, &cas, passphrase.as_deref())).await?
}

/// Writes backups by the latest schedule, until the server stops.
pub(super) fn start(
    consensus: Consensus,
    reads: Reads,
    mut schedules: watch::Receiver<Option<Schedule>>,
) {
    tokio::spawn(async move {
        loop {
            consensus.meters().set_backups(None);
            let writer = schedules
                .borrow_and_update()
                .clone()
                .map(|schedule| Writer {
                    consensus: consensus.clone(),
                    reads: reads.clone(),
                    schedule,
                });
            tokio::select! {
                biased;
                () = consensus.closed() => return,
                Ok(()) = schedules.changed() => {}
                Some(()) = OptionFuture::from(writer.as_ref().map(Writer::run)) => {}
            }
        }
    });
}

struct Writer {
    consensus: Consensus,
    reads: Reads,
    schedule: Schedule,
}

impl Writer {
    async fn run(&self) {
        let every = Duration::from(self.schedule.every);
        let mut standing = BackupStatus {
            since: Instant::now(),
            latest: None,
            every: Millis(every.as_millis() as u64),
            error: None,
        };
        let mut saved_cas = self.held_cas();
        loop {
            self.consensus.meters().set_backups(Some(standing.clone()));
            sleep((every / 4).min(LOOK_EVERY)).await;
            // Without this, a server that is cut off would replace its good backups by copies of
            // one old state.
            if self.reads.age() > LOOK_EVERY {
                continue;
            }
            let error = self
                .write_if_due(&mut standing, &mut saved_cas)
                .await
                .err()
                .map(|why| why.to_string());
            if let Some(why) = error.as_ref().filter(|_| error != standing.error) {
                tracing::warn!(
                    why,
                    "the scheduled backup failed, and will be retried. If this lasts, check the \
                    [backup] section of server.toml"
                );
            }
            standing.error = error;
        }
    }

    /// The name has a part of the data directory's id. Without it, a server that has lost its
    /// directory would replace the backups that could bring it back.
    fn prefix(&self) -> String {
        let (cluster, id) = (self.consensus.cluster(), self.consensus.id());
        let directory = self
            .consensus
            .links()
            .peers
            .seen_directory_id(id.0)
            .unwrap_or_default();
        format!("{cluster}-{id}-{:08x}-", directory as u32)
    }

    /// The trusted CAs whose keys this server has. A follower gets a key only some time after it
    /// has learned of its CA, and a backup from in between would lack it.
    fn held_cas(&self) -> Vec<Fingerprint> {
        let mut cas: Vec<Fingerprint> = self.consensus.reader().read(|state| {
            let trusted = state.access().cas.iter().filter(|ca| ca.trusted);
            trusted.map(|ca| ca.key).collect()
        });
        let access = self.consensus.access();
        cas.retain(|ca| access.is_some_and(|access| access.keyring.holds(*ca).is_some()));
        cas
    }

    /// A backup is also due when the CAs are no longer `saved_cas`, because no agent would trust a
    /// server that is restored from an earlier one.
    async fn write_if_due(
        &self,
        standing: &mut BackupStatus,
        saved_cas: &mut Vec<Fingerprint>,
    ) -> io::Result<()> {
        let (dir, prefix, now) = (self.schedule.dir.clone(), self.prefix(), clock::wall());
        let mut known = work::blocking(move || list(&dir, &prefix)).await??;
        let named = known.last().map(|backup| backup.0.0);
        if standing.latest.is_none() {
            // Only the age of a backup from before the server's start has to be taken from its
            // name.
            let age = named.and_then(|named| now.0.checked_sub(named));
            standing.latest =
                age.and_then(|age| Instant::now().checked_sub(Duration::from_millis(age)));
            // The server may have stopped between a rotation and its next backup.
            let rotated = self
                .consensus
                .reader()
                .read(|state| state.ca_rotated_at(now));
            if named.map(Timestamp) < rotated {
                saved_cas.clear();
            }
        }
        let cas = self.held_cas();
        if named.is_some()
            && cas == *saved_cas
            && standing
                .latest
                .is_some_and(|latest| latest.elapsed() < Duration::from(self.schedule.every))
        {
            return Ok(());
        }
        // The numbers grow even if the clock has gone back. Otherwise the newest backups would be
        // deleted first.
        let number = now.0.max(named.map_or(0, |named| named.saturating_add(1)));
        let began = Instant::now();
        self.write(
            self.schedule
                .dir
                .join(format!("{}{number}.backup", self.prefix())),
        )
        .await?;
        standing.latest = Some(Instant::now());
        *saved_cas = cas;
        self.consensus.own_settings().note_backup(began.elapsed());
        known.truncate(known.len().saturating_sub(self.schedule.keep.get() - 1));
        work::blocking(move || {
            known
                .into_iter()
                .try_for_each(|backup| fs::remove_file(backup.1))
        })
        .await?
    }

    async fn write(&self, path: PathBuf) -> io::Result<()> {
        let secret = self.schedule.passphrase_file.clone();
        let begin = move || {
            Ok::<_, io::Error>((
                secret.as_deref().map(secret::passphrase).transpose()?,
                NewBackup::create(&path)?,
            ))
        };
        let (passphrase, mut backup) = work::blocking(begin).await??;
        let file = encode(&self.consensus, &self.reads, passphrase).await?;
        work::blocking(move || {
            file.iter().try_for_each(|piece| backup.write(piece))?;
            backup.finish(drop).map(drop)
        })
        .await?
    }
}

/// One server's backups in a directory, the oldest first.
fn list(dir: &std::path::Path, prefix: &str) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let named = |why: io::Error| io::Error::other(format!("{}: {why}", dir.display()));
    fs::create_dir_all(dir).map_err(named)?;
    let own = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let rest = name.to_str()?.strip_prefix(prefix)?;
        if rest.ends_with(".partial") {
            let _left_by_a_crash = fs::remove_file(entry.path());
        }
        let time = rest.strip_suffix(".backup")?;
        Some((Timestamp(time.parse().ok()?), entry.path()))
    };
    let mut all = Vec::from_iter(fs::read_dir(dir).map_err(named)?.flatten().filter_map(own));
    all.sort();
    Ok(all)
}
