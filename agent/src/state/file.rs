//! Saves the agent's state, such as leases and pledges. An agent process that starts later in the
//! same boot of the machine reads it.
//!
//! The file has two slots of a fixed size, and the agent writes them in turn. If the process is
//! killed during a write, the other slot still holds a complete record. That older record is then
//! the right one, because nothing that depends on a record happens before it is written.
//!
//! No save waits for a sync: the page cache outlives the process. After a reboot only epochs,
//! identities of data, membership records, the high-water mark and the length of the longest pledge
//! are still valid. So a new epoch, identity, membership record, era or longer pledge is synced,
//! beside the saves.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use tenure_core::failover::agent::{PersistentService, PersistentState};
use tenure_core::values::{NodeId, ServiceName};
use tenure_host::frame::Frame;

use super::envelope::{self, Decoded};
use super::record::{MEMBERSHIP_RECORD_MEMBERS_MAX, PLEDGERS_MAX, Record};
use super::{Directory, StateError};

const FILE: &str = "kept";
const KIND: Frame = Frame {
    magic: *b"TENUREAK",
    version: 3,
};

/// Upper bounds, in bytes, for the parts of a record: one service, one pledger, and the rest. A
/// service's bound allows for its name twice and for the longest numbers.
const SERVICE_BYTES: u64 = 640 + MEMBERSHIP_RECORD_BYTES;
const MEMBERSHIP_RECORD_BYTES: u64 = 464 + 21 * MEMBERSHIP_RECORD_MEMBERS_MAX as u64;
const PLEDGER_BYTES: u64 = 320;
const REST_BYTES: u64 = 768 + PLEDGERS_MAX as u64 * PLEDGER_BYTES;
/// Each slot begins at a multiple of this page size, so that the two slots never share a page.
const PAGE: u64 = 4_096;

/// The open state file, with its two slots.
#[derive(Debug)]
pub(crate) struct StateFile {
    file: File,
    path: PathBuf,
    /// The length of one slot, in bytes.
    place: u64,
    boot: String,
    node: NodeId,
    /// The sequence number of the next record.
    sequence: u64,
    /// The latest state that was synced, also if it is from an earlier boot.
    pub(crate) synced: PersistentState,
}

impl StateFile {
    /// Opens the file, and makes room for these services and for those in the file. Also returns
    /// the state that an earlier agent process of the same node saved in the same boot. None if
    /// there is no such state, or if it is damaged.
    ///
    /// # Errors
    /// [`StateError`] if the file cannot be opened, has no room, or has an unknown version.
    pub(crate) fn open(
        directory: &Directory,
        boot: &str,
        node: NodeId,
        services: &[ServiceName],
    ) -> Result<(Self, Option<PersistentState>), StateError> {
        let path = directory.file(FILE);
        let latest = match directory.read(FILE)? {
            Some(bytes) => latest(&path, &bytes)?,
            None => None,
        };
        let sequence = latest.as_ref().map_or(0, |stored| stored.sequence) + 1;
        // The pledges of removed services are saved again, beside the state of the new ones.
        let known = latest.iter().flat_map(|stored| stored.services.keys());
        let count = known.chain(services).collect::<BTreeSet<_>>().len();
        let own = latest.filter(|stored| stored.node == node);
        let is_this_boot = own.as_ref().is_some_and(|stored| stored.boot == boot);
        let kept = own.map(Record::into_state);
        let synced = kept.clone().unwrap_or_default();
        let kept = kept.filter(|_| is_this_boot);
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        let bytes = count.saturating_mul(SERVICE_BYTES) + REST_BYTES;
        let place = make_room(directory, bytes.next_multiple_of(PAGE))?;
        let file = OpenOptions::new().write(true).open(&path);
        let file = Self {
            file: file.map_err(|why| StateError::disk("open", &path, why))?,
            path,
            place,
            boot: boot.to_owned(),
            node,
            sequence,
            synced,
        };
        Ok((file, kept))
    }

    fn record(&self, kept: &PersistentState) -> Result<Vec<u8>, StateError> {
        let stored = Record::of(kept, self.sequence, &self.boot, self.node);
        let bytes = envelope::encode(KIND, &stored);
        let bytes = bytes.map_err(|why| StateError::disk("write", &self.path, why))?;
        let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if length > self.place {
            let why = format!(
                "the record needs {length} bytes, but the file has room for only {}",
                self.place
            );
            return Err(StateError::disk("write", &self.path, why));
        }
        Ok(bytes)
    }

    /// A sync on this thread would delay the promotion that waits for the next save. If the sync
    /// fails, the kernel still writes the page later, and the other agents know the epoch too.
    fn sync_later(&self) {
        if let Ok(file) = self.file.try_clone()
            && !tenure_proto::net::is_simulated()
        {
            let _detached = std::thread::Builder::new().spawn(move || file.sync_data());
        }
    }

    /// Writes a record over the older of the two.
    ///
    /// # Errors
    /// [`StateError::Disk`]. A retry is safe.
    pub(crate) fn write(&mut self, kept: &PersistentState) -> Result<(), StateError> {
        let bytes = self.record(kept)?;
        let at = (self.sequence % 2) * self.place;
        let written = self.file.write_all_at(&bytes, at);
        written.map_err(|why| StateError::disk("write", &self.path, why))?;
        self.sequence += 1;
        let is_new = |(name, service): (&ServiceName, &PersistentService)| {
            let lasting = |service: &PersistentService| (service.epoch, service.data);
            self.synced.services.get(name).map(lasting) != Some(lasting(service))
        };
        let pledge_max = |state: &PersistentState| state.rules.map(|rules| rules.pledge_max);
        if kept.services.iter().any(is_new)
            || pledge_max(kept) > pledge_max(&self.synced)
            || kept.membership_records != self.synced.membership_records
            || kept.high_water_mark.ballot() != self.synced.high_water_mark.ballot()
        {
            self.synced.clone_from(kept);
            self.sync_later();
        }
        Ok(())
    }
}

/// Gives the file its full size now. So the agent can still save its state when the disk is full.
/// If the slots were smaller than `place` bytes, their content is copied. Returns the length of a
/// slot.
///
/// Larger slots stay as they are. To shrink them would cut off the second one, and would fail on a
/// full disk.
fn make_room(directory: &Directory, place: u64) -> Result<u64, StateError> {
    let path = directory.file(FILE);
    let whole = place.saturating_mul(2);
    let old = directory.read(FILE)?.unwrap_or_default();
    let length = u64::try_from(old.len()).unwrap_or(u64::MAX);
    if length >= whole && length.is_multiple_of(2 * PAGE) {
        return Ok(length / 2);
    }
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    let mut bytes = Vec::with_capacity(size(whole));
    for half in old.chunks(old.len().div_ceil(2).max(1)) {
        bytes.extend_from_slice(half);
        bytes.resize(bytes.len().next_multiple_of(size(place)), 0);
    }
    bytes.resize(size(whole), 0);
    directory.replace(FILE, &bytes)?;
    let file = OpenOptions::new().write(true).open(&path);
    let file = file.map_err(|why| StateError::disk("open", &path, why))?;
    match fallocate(&file, FallocateFlags::empty(), 0, whole) {
        // Some file systems cannot reserve space. There, the written zeroes have to be enough.
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => Ok(place),
        Err(why) => Err(StateError::disk("reserve disk space for", &path, why)),
    }
}

/// The latest complete record.
fn latest(path: &Path, bytes: &[u8]) -> Result<Option<Record>, StateError> {
    let (one, other) = bytes.split_at(bytes.len() / 2);
    let mut latest: Option<Record> = None;
    for place in [one, other] {
        match envelope::decode::<Record>(path, KIND, place) {
            Ok(Decoded::Complete(stored)) => {
                let is_later = |known: &Record| known.sequence > stored.sequence;
                if !latest.as_ref().is_some_and(is_later) {
                    latest = Some(stored);
                }
            }
            Ok(Decoded::Blank) => {}
            Err(error @ StateError::UnknownVersion { .. }) => return Err(error),
            Err(why) => {
                tracing::warn!(%why, "one of the two records of the agent's state is damaged, as after a crash during \
                    a write. The agent uses the other one if that is intact");
            }
        }
    }
    Ok(latest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use tenure_core::failover::agent::{KnownData, PersistentRules, PersistentService};
    use tenure_core::records::ControlLoss;
    use tenure_core::values::{DataId, Endpoint, Epoch, Incarnation, Millis, Moment, ServiceName};

    fn kept(epoch: u64, names: &[&str]) -> PersistentState {
        let service = PersistentService {
            data: Some(KnownData {
                id: DataId(9),
                run: 7,
                incarnation: Incarnation(2),
            }),
            epoch: Epoch(epoch),
            writes_in: Some(Epoch(epoch)),
            wrote_in: Some(Epoch(epoch)),
            run: epoch,
            has_restarted: false,
            leased_until: Moment(epoch * 1_000),
            pledged_until: Moment(7),
            surveyed: Epoch(1),
            acks: None,
            leaseholder: None,
        };
        let services = names.iter();
        PersistentState {
            services: services
                .map(|name| (ServiceName::new(name).unwrap(), service))
                .collect(),
            ..PersistentState::default()
        }
    }

    fn open(directory: &Directory, names: &[&str]) -> (StateFile, Option<PersistentState>) {
        let services: Vec<_> = kept(1, names).services.into_keys().collect();
        StateFile::open(directory, "boot", NodeId(3), &services).unwrap()
    }

    #[test]
    fn the_state_of_an_earlier_boot_is_set_apart() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        open(&directory, &["a"]).0.write(&kept(4, &["a"])).unwrap();
        let (file, state) = StateFile::open(&directory, "next boot", NodeId(3), &[]).unwrap();
        assert_eq!((file.synced, state), (kept(4, &["a"]), None));
        let (other_node, _) = StateFile::open(&directory, "next boot", NodeId(4), &[]).unwrap();
        assert_eq!(other_node.synced, PersistentState::default());
    }

    /// State with pledgers and rules.
    fn kept_by_rules() -> PersistentState {
        let rules = PersistentRules {
            lease: Millis(1_000),
            heartbeat: Millis(100),
            drift_permille: 10,
            control_loss: ControlLoss::Pledge,
            pledge_max: Millis(0),
            lifecycle: None,
        };
        let there = Endpoint::new("b:7").unwrap();
        let whom = [(NodeId(2), there)].into();
        PersistentState {
            pledgers: [(ServiceName::new("a").unwrap(), whom)].into(),
            rules: Some(rules),
            ..kept(4, &["a"])
        }
    }

    const SERVICES: &str = "\"services\":{\"a\":{\"epoch\":4,\"writes_in\":4,\"wrote_in\":4,\"run\":4,\
        \"data_intact\":true,\"leased_until\":4000,\"pledged_until\":7,\"surveyed\":1}}";

    #[test]
    fn the_acks_of_a_promotion_are_kept_where_they_are_known() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let (mut file, _) = open(&directory, &["a"]);
        let mut known = kept_by_rules();
        for service in known.services.values_mut() {
            service.acks = Some(tenure_core::failover::store::Acks::WaitFor(2));
        }
        file.write(&known).unwrap();
        assert_eq!(open(&directory, &["a"]).1, Some(known));
        let bytes = directory.read(FILE).unwrap().unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(
            text.contains("\"surveyed\":1,\"acks\":{\"wait_for\":2}}"),
            "{text}"
        );
    }

    #[test]
    fn golden_record_of_format_version_3() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let (mut file, _) = open(&directory, &["a"]);
        file.write(&kept_by_rules()).unwrap();
        assert_eq!(open(&directory, &["a"]).1, Some(kept_by_rules()));
        let bytes = directory.read(FILE).unwrap().unwrap();
        assert_eq!(bytes.len(), 90_112);
        let (blank, place) = bytes.split_at(45_056);
        assert!(
            blank.iter().all(|byte| *byte == 0),
            "the first record goes into the second slot"
        );
        let end = place.iter().rposition(|byte| *byte != 0).unwrap();
        let services = SERVICES.replace(
            "\"data_intact\":true",
            "\"has_restarted\":false,\"data\":{\"id\":9,\"run\":7,\"incarnation\":2}",
        );
        let body = format!(
            "{{\"sequence\":1,\"boot\":\"boot\",\"node\":3,{services},\
             \"pledgers\":{{\"a\":{{\"2\":\"b:7\"}}}},\"rules\":{{\"lease\":1000,\"heartbeat\":100,\
             \"drift_permille\":10,\"control_loss\":\"pledge\",\"pledge_max\":0,\"lifecycle\":null}},\
             \"membership_records\":{{}},\"high_water_mark\":{{\"lineage\":0,\"term\":0,\"revision\":0,\"grant\":0,\
             \"signature\":[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0]}}}}"
        );
        assert_eq!(place[..10].escape_ascii().to_string(), "TENUREAK\\x03\\x00");
        assert_eq!(
            place[18..=end].escape_ascii().to_string(),
            body.escape_default().to_string().replace("\\'", "'")
        );
    }

    #[test]
    fn a_record_of_format_version_1_is_refused() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let body = format!("{{\"sequence\":1,\"boot\":\"boot\",\"node\":3,{SERVICES}}}");
        let mut bytes = vec![0; 8_192];
        let head = b"TENUREAK\x01\x00\x9d\x00\x00\x00\x05\xd0\x80{";
        bytes[4_096..4_114].copy_from_slice(head);
        bytes[4_114..4_114 + body.len()].copy_from_slice(body.as_bytes());
        std::fs::write(directory.file(FILE), bytes).unwrap();
        let refused = StateFile::open(&directory, "boot", NodeId(3), &[]);
        assert!(matches!(
            refused,
            Err(StateError::UnknownVersion { found: 1, .. })
        ));
    }

    #[test]
    fn no_pledger_is_saved_if_there_are_too_many() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let (mut file, _) = open(&directory, &["a"]);
        let long = |node: u64| format!("{}.{node}:65535", "h".repeat(240));
        let whom = |count: u64| {
            let whom = (1..=count)
                .map(|node| (NodeId(u64::MAX - node), Endpoint::new(&long(node)).unwrap()));
            PersistentState {
                pledgers: [(ServiceName::new("a").unwrap(), whom.collect())].into(),
                ..kept_by_rules()
            }
        };
        file.write(&whom(128)).unwrap();
        assert_eq!(open(&directory, &["a"]).1, Some(whom(128)));
        file.write(&whom(129)).unwrap();
        let without = PersistentState {
            pledgers: BTreeMap::new(),
            ..kept_by_rules()
        };
        assert_eq!(open(&directory, &["a"]).1, Some(without));
    }

    #[test]
    fn the_latest_record_of_the_same_boot_and_node_is_read() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let (mut file, nothing) = open(&directory, &["a", "b"]);
        assert_eq!(nothing, None);
        for epoch in 1..=5 {
            file.write(&kept(epoch, &["a", "b"])).unwrap();
            let (reopened, found) = open(&directory, &["a", "b"]);
            assert_eq!(found, Some(kept(epoch, &["a", "b"])));
            file = reopened;
        }
        let other = StateFile::open(&directory, "another boot", NodeId(3), &[]).unwrap();
        assert_eq!(other.1, None);
        let other = StateFile::open(&directory, "boot", NodeId(4), &[]).unwrap();
        assert_eq!(other.1, None);
        assert_eq!(open(&directory, &["a", "b"]).1, Some(kept(5, &["a", "b"])));
    }

    #[test]
    fn a_truncated_record_falls_back_to_the_previous_one() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let (mut file, _) = open(&directory, &["a"]);
        file.write(&kept(1, &["a"])).unwrap();
        let one = directory.read(FILE).unwrap().unwrap();
        file.write(&kept(2, &["a"])).unwrap();
        let both = directory.read(FILE).unwrap().unwrap();
        let differs = (0..one.len()).filter(|at| one[*at] != both[*at]);
        let differs: Vec<usize> = differs.collect();
        // The second record, cut off anywhere, as a kill may leave it.
        for cut in differs.iter().take(differs.len() - 1) {
            let mut torn = both.clone();
            let rest = *cut + 1..torn.len().min(differs[differs.len() - 1] + 1);
            torn[rest.clone()].copy_from_slice(&one[rest]);
            std::fs::write(directory.file(FILE), &torn).unwrap();
            assert_eq!(
                open(&directory, &["a"]).1,
                Some(kept(1, &["a"])),
                "cut at {cut}"
            );
        }
        std::fs::write(directory.file(FILE), &both).unwrap();
        assert_eq!(open(&directory, &["a"]).1, Some(kept(2, &["a"])));
    }

    #[test]
    fn the_file_never_grows_after_it_was_opened() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let names: Vec<String> = (0..400)
            .map(|at| format!("{}-{at:03}", "n".repeat(59)))
            .collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let (mut file, _) = open(&directory, &["a", "b"]);
        file.write(&kept(1, &["a", "b"])).unwrap();
        let largest = kept(u64::MAX / 1_000, &names);
        let error = file.write(&largest).unwrap_err();
        assert!(matches!(error, StateError::Disk { .. }), "{error}");
        // More services were configured. The saved state is still there.
        let (mut file, found) = open(&directory, &names);
        assert_eq!(found, Some(kept(1, &["a", "b"])));
        let size = || std::fs::metadata(directory.file(FILE)).unwrap().len();
        let before = size();
        for _ in 0..3 {
            file.write(&largest).unwrap();
        }
        assert_eq!(size(), before);
        assert_eq!(open(&directory, &names).1, Some(largest));
    }

    #[test]
    fn there_is_room_for_removed_services_beside_their_replacements() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        let names: Vec<String> = (0..200).map(|at| format!("service-{at}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let (removed, added) = names.split_at(100);
        let (mut file, _) = open(&directory, removed);
        file.write(&kept(1, removed)).unwrap();
        assert_eq!(open(&directory, removed).0.place, file.place);
        assert!(open(&directory, added).0.place >= 200 * SERVICE_BYTES);
    }

    #[test]
    fn the_latest_record_survives_starts_with_fewer_services() {
        for latest in [1, 2] {
            let place = tempfile::tempdir().unwrap();
            let directory = Directory::open(place.path()).unwrap();
            let (mut file, _) = open(&directory, &["a", "b", "c", "d", "e"]);
            for epoch in 1..=latest {
                file.write(&kept(epoch, &["a"])).unwrap();
            }
            for _ in 0..2 {
                assert_eq!(open(&directory, &["a"]).1, Some(kept(latest, &["a"])));
            }
        }
    }

    #[test]
    fn a_corrupt_file_is_ignored_and_overwritten() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::open(place.path()).unwrap();
        std::fs::write(directory.file(FILE), b"something else entirely").unwrap();
        let (mut file, found) = open(&directory, &["a"]);
        assert_eq!(found, None);
        file.write(&kept(1, &["a"])).unwrap();
        assert_eq!(open(&directory, &["a"]).1, Some(kept(1, &["a"])));
    }
}
