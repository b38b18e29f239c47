//! Unknown versions, kinds and fields are errors. The decoder never skips them.

use std::collections::BTreeMap;
use std::sync::Arc;

use minicbor::Encode;
use tenure_core::copies::ItemName;
use tenure_core::records::{Completeness, FenceProof, Phase, Scope};
use tenure_core::state::{Command, Key, Record};
use tenure_core::values::{Attributes, Endpoint, Epoch, Millis, NodeId, Revision};
use tenure_garble::frugally;
use tenure_storage::format::{
    FormatError, VERSION, decode_command, decode_key, decode_record, encode_command, encode_record,
};

use super::{failover, samples};

/// A variant that a newer version could have: number 900, without fields.
const NEWER_KIND: (u32, [u8; 0]) = (900, []);

fn cbor(value: impl Encode<()>) -> Vec<u8> {
    minicbor::to_vec(value).expect("a vector grows")
}

/// `bytes` with the last `old` value in them replaced by `new`.
pub fn replaced(bytes: &[u8], old: impl Encode<()>, new: impl Encode<()>) -> Vec<u8> {
    let old = cbor(old);
    let at = bytes.windows(old.len()).rposition(|part| part == old);
    let at = at.expect("the bytes contain the old value");
    [&bytes[..at], &cbor(new), &bytes[at + old.len()..]].concat()
}

fn payload(command: Command) -> Vec<u8> {
    encode_command(&samples::envelope(command)).to_vec()
}

fn remove_redis() -> Vec<u8> {
    payload(Command::RemoveService {
        name: samples::service("redis"),
        expected: Revision(1),
    })
}

#[test]
fn a_newer_kind_of_command_is_distinguished_from_damage() {
    let bytes = replaced(
        &payload(Command::OpenClient),
        Command::OpenClient,
        NEWER_KIND,
    );
    let refused = decode_command(&bytes).expect_err("unknown");
    assert!(matches!(refused, FormatError::UnknownKind(_)), "{refused}");
    assert!(
        refused.to_string().contains("cannot be skipped"),
        "{refused}"
    );
}

#[test]
fn a_newer_field_of_a_known_command_is_refused() {
    let inside = replaced(&remove_redis(), ("redis", 1), ("redis", 1, true));
    let after = [remove_redis(), cbor(true)].concat();
    for bytes in [inside, after] {
        assert_eq!(decode_command(&bytes), Err(FormatError::UnknownFields));
    }
}

#[test]
fn deep_or_endless_batches_are_refused_with_bounded_stack_and_memory() {
    // The last byte of an empty batch is the length of its list.
    let with_length = |empty: &[u8], length: &[u8]| [&empty[..empty.len() - 1], length].concat();
    let (outer, inner) = (
        payload(Command::Batch(vec![])),
        cbor(Command::Batch(vec![])),
    );
    let levels = with_length(&inner, &[0x81]).repeat(200_000);
    let deep = [with_length(&outer, &[0x81]), levels, inner].concat();
    let refused = frugally(deep.len(), || decode_command(&deep));
    assert_eq!(refused, Err(FormatError::UnknownFields));
    for length in [&[0x9a, 0x7f, 0xff, 0xff, 0xff][..], &[0x9f]] {
        let bytes = with_length(&outer, length);
        assert!(frugally(bytes.len(), || decode_command(&bytes)).is_err());
    }
}

#[test]
fn another_version_is_refused_by_name() {
    for version in [0, VERSION - 1, VERSION + 1, 255] {
        let known = VERSION;
        let refused = Err(FormatError::UnknownVersion {
            found: version,
            known,
        });
        assert_eq!(decode_command(&[version, 1, 2, 3]), refused);
    }
    assert_eq!(decode_command(&[]), Err(FormatError::Empty));
}

#[test]
fn values_pass_the_constructors_of_the_core() {
    let bytes = remove_redis();
    let actor = decode_command(&bytes).expect("valid").actor;
    let refusal = |old: &str, new: &str| {
        let refused = decode_command(&replaced(&bytes, old, new));
        refused.expect_err(new).to_string()
    };
    for bad in ["", "Redis", "a\u{0}b", "-a", &"a".repeat(64)] {
        assert!(refusal("redis", bad).contains("invalid ServiceName"));
    }
    for bad in ["bell \u{7}", &"a".repeat(513)] {
        assert!(refusal(actor.as_str(), bad).contains("invalid Note"));
    }
    assert!(minicbor::decode::<Endpoint>(&cbor("no port")).is_err());
    assert!(minicbor::decode::<ItemName>(&cbor("")).is_err());
    assert!(minicbor::decode::<Attributes>(&cbor(BTreeMap::from([("", "v")]))).is_err());
}

#[test]
fn a_row_under_the_key_of_another_is_refused() {
    let records = samples::records();
    for record in &records {
        for other in records.iter().filter(|other| other.key() != record.key()) {
            let refused = decode_record(&other.key(), &encode_record(record));
            assert!(refused.is_err(), "{} as {}", record.key(), other.key());
        }
    }
    assert_eq!(decode_key(&[77, 1]), Err(FormatError::UnknownRecord(77)));
    assert!(decode_key(&[2, 1, 2]).is_err());
    assert_eq!(
        decode_key(&[1, 9]).map(|(key, rest)| (key, rest.to_vec())),
        Ok((Key::Settings, vec![9]))
    );
}

#[test]
fn an_account_has_one_encoding() {
    let fence = FenceProof::LeaseOver {
        silent: Millis(7_777),
    };
    let heard = [NodeId(701), NodeId(702)];
    let proven = Completeness::Proven {
        heard: heard.into(),
    };
    let mut receipt = failover::receipts().remove(0);
    receipt.account.fence = fence;
    receipt.account.completeness = proven.clone();
    let record = Record::Receipt(Arc::new(receipt));
    let bytes = encode_record(&record);
    let read = |bytes: &[u8]| decode_record(&record.key(), bytes);
    assert!(read(&bytes).is_ok());
    for missing in [
        replaced(&bytes, fence, None::<u8>),
        replaced(&bytes, &proven, None::<u8>),
    ] {
        assert!(matches!(read(&missing), Err(FormatError::Malformed(_))));
    }
    for newer in [
        replaced(&bytes, fence, NEWER_KIND),
        replaced(&bytes, &proven, NEWER_KIND),
    ] {
        assert!(matches!(read(&newer), Err(FormatError::UnknownKind(_))));
    }
    for unsorted in [[702, 701], [701, 701]] {
        assert_eq!(
            read(&replaced(&bytes, heard, unsorted)),
            Err(FormatError::UnknownFields)
        );
    }
}

#[test]
fn a_timeline_has_one_encoding() {
    let bytes = payload(Command::CompleteReceipt {
        service: samples::service("redis"),
        epoch: Epoch(7),
        timeline: [(Phase::Fenced, Millis(8)), (Phase::Confirmed, Millis(9))].into(),
    });
    for unsorted in [Phase::Detected, Phase::Fenced] {
        let refused = decode_command(&replaced(&bytes, Phase::Confirmed, unsorted));
        assert_eq!(refused, Err(FormatError::UnknownFields));
    }
    let refused = decode_command(&replaced(&bytes, Phase::Confirmed, 99));
    assert!(matches!(refused, Err(FormatError::UnknownKind(_))));
}

#[test]
fn a_pause_needs_a_known_scope() {
    let bytes = payload(Command::RemovePause {
        scope: Scope::Cluster,
        expected: Revision(1),
    });
    assert!(decode_command(&bytes).is_ok());
    for scope in [None, Some(NEWER_KIND)] {
        assert!(decode_command(&replaced(&bytes, Scope::Cluster, scope)).is_err());
    }
    let unknown = FormatError::UnknownValue {
        what: "scope in a key",
        number: 4,
    };
    assert_eq!(decode_key(&[11, 4]), Err(unknown));
    assert_eq!(
        decode_key(&[11]),
        Err(FormatError::Missing("scope in a key"))
    );
    assert!(decode_key(&[12, b'a', 0, 1]).is_err());
}

/// Decoding compares the bytes with those that it would write. So a field can only be added later
/// if its absence writes nothing.
#[test]
fn an_absent_optional_field_at_the_end_leaves_the_bytes_unchanged() {
    #[derive(Encode)]
    struct Row(#[n(0)] u8, #[n(1)] Option<u8>);
    #[derive(Encode)]
    enum Entry {
        #[n(0)]
        Kind(#[n(0)] u8, #[n(1)] Option<u8>),
    }
    assert_eq!(cbor(Row(7, None)), cbor([7]));
    assert_eq!(cbor(Entry::Kind(7, None)), cbor((0, [7])));
}
