//! Backups, on request and by schedule. They are read from the image on disk, so they do not delay the log.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::OptionFuture, stream::BoxStream};
use tenure_core::{Millis, Timestamp};
use tenure_host::secret;
use tenure_storage::{Label, NewBackup, work};
use tokio::{sync::watch, time::sleep};

use super::read::Reads;
use crate::clock;
use crate::config::backup::Schedule;
use crate::consensus::Consensus;
use crate::meters::backups::{BackupStatus, LOOK_EVERY};

/// The bytes of a backup's file. Checkpoints wait until the stream is dropped.
pub(super) async fn file(
    consensus: &Consensus,
    reads: &Reads,
    passphrase: Option<String>,
) -> io::Result<BoxStream<'static, io::Result<Bytes>>> {
    let mut keys = Vec::new();
    if let Some((access, passphrase)) = consensus.access().zip(passphrase) {
        let pem: String = access
            .keyring
            .signers()
            .iter()
            .map(|it| it.key.pem())
            .collect();
        keys =
            work::blocking(move || tenure_identity::encrypt(pem.as_bytes(), &passphrase)).await??;
    }
    let age = u64::try_from(reads.age().as_millis()).ok();
    let label = Label {
        cluster: consensus.cluster().to_owned(),
        server: consensus.id().0,
        current_at: age.map(|age| Timestamp(clock::wall().0.saturating_sub(age))),
        keys,
    };
    let snapshot = consensus.snapshot().await.map_err(io::Error::other)?;
    Ok(label.file(snapshot).map_err(io::Error::from).boxed())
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
            latest: clock::wall(),
            every: Millis(every.as_millis() as u64),
            error: None,
        };
        loop {
            self.consensus.meters().set_backups(Some(standing.clone()));
            sleep((every / 4).min(LOOK_EVERY)).await;
            // Without this, a server that is cut off would replace its good backups by copies of one old state.
            if self.reads.age() > LOOK_EVERY {
                continue;
            }
            let error = self
                .write_if_due(&mut standing)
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

    /// The name has a part of the data directory's id. Without it, a server that has lost its directory would replace the
    /// backups that could bring it back.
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

    async fn write_if_due(&self, standing: &mut BackupStatus) -> io::Result<()> {
        let (dir, prefix, now) = (self.schedule.dir.clone(), self.prefix(), clock::wall());
        let mut known = work::blocking(move || list(&dir, &prefix)).await??;
        // A file from the future must neither stop the schedule nor push the real ones out.
        known.retain(|it| it.0 <= now);
        if let Some((latest, _)) = known.last() {
            standing.latest = *latest;
            if now.0 - latest.0 < standing.every.0 {
                return Ok(());
            }
        }
        self.write(
            self.schedule
                .dir
                .join(format!("{}{}.backup", self.prefix(), now.0)),
        )
        .await?;
        standing.latest = now;
        known.truncate(known.len().saturating_sub(self.schedule.keep.get() - 1));
        work::blocking(move || known.into_iter().try_for_each(|it| fs::remove_file(it.1))).await?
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
        let mut chunks = file(&self.consensus, &self.reads, passphrase).await?;
        while let Some(bytes) = chunks.try_next().await? {
            backup = work::blocking(move || backup.write(&bytes).map(|()| backup)).await??;
        }
        work::blocking(move || backup.finish(drop)).await?.map(drop)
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
