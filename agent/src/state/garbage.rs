//! Damages the agent's files as a failing disk may do. The agent must refuse them, or read what was
//! written.

use std::fs;

use proptest::prelude::*;
use tenure_core::failover::agent::{
    KnownData, PersistentRules, PersistentService, PersistentState,
};
use tenure_core::failover::store::Acks;
use tenure_core::records::ControlLoss;
use tenure_core::values::{
    DataId, Endpoint, Epoch, Incarnation, Member, Millis, Moment, NodeId, ServiceName,
};
use tenure_garble::{fewer_cases, frugally, garbled};
use tenure_host::frame::Frame;

use super::envelope::{self, Decoded};
use super::record::Record;
use super::{Directory, Identity, StateError, StateFile};

fn identity() -> Identity {
    Identity {
        cluster: "prod-1".to_owned(),
        node: "db-1".to_owned(),
        id: NodeId(3),
        incarnation: Incarnation(2),
        boot: "b".to_owned(),
        lease: Millis(1_000),
    }
}

fn kept() -> impl Strategy<Value = PersistentState> {
    let epochs = || proptest::option::of(any::<u64>().prop_map(Epoch));
    let acks = proptest::option::of(prop_oneof![
        any::<u32>().prop_map(Acks::WaitFor),
        Just(Acks::RefuseWrites)
    ]);
    let service = (
        any::<(u64, u64, bool, [u64; 3])>(),
        epochs(),
        epochs(),
        acks,
    );
    let service = service.prop_map(
        |((epoch, run, has_restarted, [a, b, c]), writes_in, wrote_in, acks)| PersistentService {
            data: wrote_in.map(|Epoch(any)| KnownData {
                id: DataId(any),
                run,
                incarnation: Incarnation(any),
            }),
            epoch: Epoch(epoch),
            writes_in,
            wrote_in,
            run,
            has_restarted,
            leased_until: Moment(a),
            pledged_until: Moment(b),
            surveyed: Epoch(c),
            acks,
            leaseholder: writes_in.map(|Epoch(any)| Member {
                node: NodeId(any),
                incarnation: Incarnation(any),
            }),
        },
    );
    let name = "[a-z]{1,9}".prop_map(|name| ServiceName::new(&name).expect("the setup works"));
    let rules = any::<(u64, u64, u32, bool)>();
    let rules = rules.prop_map(
        |(lease, heartbeat, drift_permille, pledge)| PersistentRules {
            lease: Millis(lease),
            heartbeat: Millis(heartbeat),
            drift_permille,
            pledge_max: Millis(1_000),
            lifecycle: None,
            control_loss: if pledge {
                ControlLoss::Pledge
            } else {
                ControlLoss::Fence
            },
        },
    );
    let whom = proptest::collection::btree_map(
        any::<u64>().prop_map(NodeId),
        (1..u16::MAX)
            .prop_map(|port| Endpoint::new(&format!("b:{port}")).expect("the setup works")),
        0..4,
    );
    let services = proptest::collection::btree_map(name.clone(), service, 0..4);
    let pledgers = proptest::collection::btree_map(name, whom, 0..3);
    let all = (services, pledgers, proptest::option::of(rules));
    all.prop_map(|(services, pledgers, rules)| PersistentState {
        high_water_mark: Default::default(),
        membership_records: Default::default(),
        services,
        pledgers,
        rules,
    })
}

/// The bytes of a file to which an agent has written two records.
fn file_of(records: [&PersistentState; 2]) -> (tempfile::TempDir, Directory, Vec<u8>) {
    let place = tempfile::tempdir().expect("the setup works");
    let directory = Directory::open(place.path()).expect("the setup works");
    let (mut file, _) =
        StateFile::open(&directory, "boot", NodeId(3), &[]).expect("the setup works");
    for kept in records {
        file.write(kept).expect("the setup works");
    }
    let bytes = directory
        .read("kept")
        .expect("the file is readable")
        .expect("the file exists");
    (place, directory, bytes)
}

const KIND: Frame = Frame {
    magic: *b"TENUREAK",
    version: 2,
};

/// A case that syncs files takes about as long as this many other cases.
const SYNC_COST: u32 = 8;

#[test]
fn the_latest_intact_record_is_used() {
    let edits = proptest::collection::vec(tenure_garble::edit(), 0..3);
    let cases = (kept(), kept(), edits);
    fewer_cases(SYNC_COST, &cases, |(one, other, edits)| {
        let (_place, directory, mut bytes) = file_of([&one, &other]);
        edits.iter().for_each(|edit| edit.apply(&mut bytes));
        fs::write(directory.file("kept"), &bytes).expect("the setup works");
        match StateFile::open(&directory, "boot", NodeId(3), &[]) {
            Ok((mut file, found)) => {
                let known = found.is_none_or(|found| found == one || found == other);
                prop_assert!(known);
                if edits.is_empty() {
                    let again = StateFile::open(&directory, "boot", NodeId(3), &[])
                        .expect("the setup works");
                    prop_assert_eq!(again.1, Some(other.clone()));
                }
                // The agent can still save its state.
                file.write(&other).expect("the setup works");
                let again =
                    StateFile::open(&directory, "boot", NodeId(3), &[]).expect("the setup works");
                prop_assert_eq!(again.1, Some(other));
            }
            Err(refused) => prop_assert!(refused.to_string().contains("kept"), "{}", refused),
        }
        Ok(())
    });
}

#[test]
fn an_identity_is_the_one_that_was_written_or_refused() {
    let place = tempfile::tempdir().expect("the setup works");
    let directory = Directory::open(place.path()).expect("the setup works");
    identity().write(&directory).expect("the setup works");
    let written = directory.read("identity").expect("the file is readable");
    let cases = garbled(Just(written.expect("the file exists")).boxed());
    fewer_cases(SYNC_COST, &cases, |bytes| {
        let place = tempfile::tempdir().expect("the setup works");
        let directory = Directory::open(place.path()).expect("the setup works");
        fs::write(directory.file("identity"), &bytes).expect("the setup works");
        match Identity::read(&directory, "prod-1", "db-1") {
            Ok(found) => prop_assert_eq!(found, Some(identity())),
            Err(refused) => prop_assert!(refused.to_string().contains("identity"), "{}", refused),
        }
        Ok(())
    });
}

proptest! {
    /// A damaged body with a correct length and checksum.
    #[test]
    fn a_record_that_fits_its_checksum_is_read_or_refused(body in garbled(kept().prop_map(|kept| {
        let stored = Record::of(&kept, 7, "boot", NodeId(3));
        envelope::encode(KIND, &stored).expect("the setup works")[18..].to_vec()
    }).boxed())) {
        let mut bytes = KIND.magic.to_vec();
        bytes.extend(KIND.version.to_le_bytes());
        bytes.extend(u32::try_from(body.len()).expect("the setup works").to_le_bytes());
        bytes.extend(crc32c::crc32c(&body).to_le_bytes());
        bytes.extend(&body);
        let read = frugally(bytes.len(), || {
            envelope::decode::<Record>("kept".as_ref(), KIND, &bytes)
        });
        match read {
            Ok(Decoded::Complete(stored)) => {
                let kept = stored.into_state();
                let again = envelope::encode(KIND, &Record::of(&kept, 7, "boot", NodeId(3))).expect("the setup works");
                let read = envelope::decode::<Record>("kept".as_ref(), KIND, &again);
                let Ok(Decoded::Complete(stored)) = read else {
                    panic!("{read:?}");
                };
                prop_assert_eq!(stored.into_state(), kept);
            }
            Ok(Decoded::Blank) => prop_assert!(bytes.iter().all(|byte| *byte == 0)),
            Err(StateError::Damaged { .. }) => {}
            Err(other) => panic!("{other}"),
        }
    }
}
