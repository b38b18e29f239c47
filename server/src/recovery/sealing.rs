//! Authenticates a backup as a whole, and encrypts its secrets.
//!
//! A restore needs either the passphrase or a copy of the CA's key. Each of the two proves the
//! backup's digest, so whoever can only write to the file cannot change it unnoticed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tenure_core::records::{Settings, Signature};
use tenure_core::state::{Record, State};
use tenure_identity::{PrivateKey, decrypt, encrypt};
use tenure_storage::{Backup, BackupDigest, Label};

use super::RestoreRefusal;
use crate::access::ClusterSecret;

/// The texts of the cluster's tables of `server.toml`, by their names.
type Texts = BTreeMap<String, String>;

/// The bytes of a backup's file. `cas` are the keys of the CAs, oldest first. Blocks the thread,
/// but touches no disk.
pub(crate) fn seal(
    mut label: Label,
    mut state: State,
    cas: &[PrivateKey],
    passphrase: Option<&str>,
) -> io::Result<Vec<Bytes>> {
    let secrets = secrets(&label, cas);
    let texts = replace_texts(&mut state, Texts::new());
    if let Some(secret) = secrets.last().filter(|_| !texts.is_empty()) {
        label.tables = encrypt(&serde_json::to_vec(&texts)?, &secret.passphrase())?;
    }
    label.encode_backup(state, |label, digest| {
        label.signatures = secrets
            .iter()
            .map(|secret| secret.sign(&statement(digest)).0)
            .collect();
        if let Some(passphrase) = passphrase {
            let pem: String = cas.iter().map(PrivateKey::pem).collect();
            label.keys = encrypt(&[&digest, pem.as_bytes()].concat(), passphrase)?;
        }
        Ok(())
    })
}

/// Proves that a backup is as a server wrote it, and returns the keys of the CAs in it. Blocks the
/// thread.
///
/// # Errors
/// The passphrase is wrong, the backup has none, or the file was changed. A retry does not help.
pub fn authenticate_backup(backup: &Backup, passphrase: &str) -> io::Result<Vec<PrivateKey>> {
    // Otherwise a forger would simply remove the proof.
    if backup.label.keys.is_empty() {
        return Err(RestoreRefusal::NoPassphrase.into());
    }
    let secret = decrypt(&backup.label.keys, passphrase)?;
    match backup
        .digest
        .and_then(|digest| secret.strip_prefix(&digest))
    {
        None => Err(RestoreRefusal::Forged.into()),
        Some([]) => Ok(Vec::new()),
        Some(pem) => PrivateKey::all_in(pem),
    }
}

/// Whether a server with the newest of these keys has written the backup. An older key may have
/// been replaced after a theft.
pub(super) fn is_signed(backup: &Backup, cas: &[PrivateKey]) -> bool {
    let Some((digest, key)) = backup.digest.zip(cas.last()) else {
        return false;
    };
    let (secret, statement) = (ClusterSecret::of_ca(key), statement(digest));
    backup
        .label
        .signatures
        .iter()
        .any(|signature| secret.verify(&statement, Signature(*signature)))
}

/// Decrypts the cluster's tables of `server.toml` into the state. Those that the keys do not open
/// stay without a text.
pub(super) fn open_tables(backup: &mut Backup, cas: &[PrivateKey]) {
    let label = &backup.label;
    let open = |secret: &ClusterSecret| {
        serde_json::from_slice(&decrypt(&label.tables, &secret.passphrase()).ok()?).ok()
    };
    let texts = secrets(label, cas).iter().rev().find_map(open);
    replace_texts(&mut backup.state, texts.unwrap_or_default());
}

/// Leaves all tables without a text. A hook runs a program, so a forged one would take over the
/// machine.
pub(super) fn drop_tables(backup: &mut Backup) {
    replace_texts(&mut backup.state, Texts::new());
}

fn replace_texts(state: &mut State, mut new: Texts) -> Texts {
    let (mut settings, mut old) = (Settings::clone(state.settings()), Texts::new());
    for (name, table) in settings.shared.iter_mut().flatten() {
        if let Some(text) = std::mem::replace(&mut table.text, new.remove(name)) {
            old.insert(name.clone(), text);
        }
    }
    state.put(Record::Settings(Arc::new(settings)));
    old
}

fn secrets(label: &Label, cas: &[PrivateKey]) -> Vec<ClusterSecret> {
    match cas {
        [] => vec![ClusterSecret::of_open_cluster(&label.cluster)],
        _ => cas.iter().map(ClusterSecret::of_ca).collect(),
    }
}

fn statement(digest: BackupDigest) -> Vec<u8> {
    [b"backup".as_slice(), &digest].concat()
}
