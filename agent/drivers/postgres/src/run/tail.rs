//! Saves the WAL that only this instance has, as a tar file of whole segments for `pg_waldump`.

use std::path::Path;
use std::sync::Arc;

use tenure_agent::driver::disk::{create_private_directory, on_disk};
use tenure_agent::driver::rejoin::{SavedWrites, prune_saved, saved_name};
use tenure_client::store::{StoreError, WriteAccess};
use tokio::io::AsyncWriteExt as _;

use crate::connection::{Connector, Session};
use crate::facts::jobs::JobOutput;
use crate::facts::wal::SegmentSize;
use crate::plan::Tail;
use crate::settings::Settings;

/// Every size of a segment is a multiple of this.
const CHUNK_BYTES: u64 = 1 << 20;
const END_OF_TAR: [u8; 1_024] = [0; 1_024];

pub(super) async fn save(
    settings: Arc<Settings>,
    connector: Connector,
    tail: Tail,
    size: SegmentSize,
    access: WriteAccess,
) -> Result<JobOutput, StoreError> {
    let directory = &settings.common.save_dir;
    let ending = format!("{:X}-{:X}.wal.tar", tail.from.0, tail.to.0);
    let path = directory.join(saved_name(&settings.instance.service, tail.epoch, &ending));
    let new = path.with_added_extension("new");
    create_private_directory(directory, &access)
        .map_err(|why| StoreError::file("cannot create", directory, why))?;
    let file = match write(&new, &connector, &tail, size).await {
        Ok(file) => file.into_std().await,
        Err(why) => {
            let _may_be_missing = tokio::fs::remove_file(&new).await;
            return Err(why);
        }
    };
    on_disk(move || {
        tenure_host::durable::rename(&file, &new, &path)
            .map_err(|why| StoreError::file("cannot write", &path, why))?;
        prune_saved(
            &path,
            &settings.instance.service,
            settings.common.saved_bytes_max,
            &access,
        );
        Ok(JobOutput::Saved(SavedWrites {
            what: format!("its WAL from {} to {}", tail.from, tail.to),
            bytes: file.metadata()?.len(),
            path,
        }))
    })
    .await
}

async fn write(
    path: &Path,
    connector: &Connector,
    tail: &Tail,
    size: SegmentSize,
) -> Result<tokio::fs::File, StoreError> {
    let unread = |why: crate::connection::Error| why.about(&connector.endpoint, "reading its WAL");
    let unwritten = |why| StoreError::file("cannot write", path, why);
    let connection = connector.open(Session::Other).await.map_err(unread)?;
    let mut options = tokio::fs::File::options();
    let opened = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .await;
    let mut file = opened.map_err(unwritten)?;
    for name in tail
        .segments
        .iter()
        .flat_map(|range| range.file_names(size))
    {
        let mut header = tar::Header::new_ustar();
        header.set_path(&name)?;
        header.set_size(size.into());
        header.set_mode(0o600);
        header.set_cksum();
        file.write_all(header.as_bytes()).await.map_err(unwritten)?;
        for offset in (0..u64::from(size)).step_by(CHUNK_BYTES as usize) {
            let chunk = connection
                .read_file(&format!("pg_wal/{name}"), offset, CHUNK_BYTES)
                .await
                .map_err(unread)?;
            if chunk.len() as u64 != CHUNK_BYTES {
                return Err(StoreError::file(
                    "cannot save",
                    name.as_ref(),
                    "it is shorter than a segment",
                ));
            }
            file.write_all(&chunk).await.map_err(unwritten)?;
        }
    }
    file.write_all(&END_OF_TAR).await.map_err(unwritten)?;
    file.flush().await.map_err(unwritten)?;
    Ok(file)
}
