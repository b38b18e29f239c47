//! The values of rows. A row's key says which kind of record the value is.

use std::sync::Arc;

use tenure_core::access::{AccessKey, AccessRecord};
use tenure_core::state::{Key, Record};

use super::{FormatError, encode, open};

/// The value of a row, without its key.
#[must_use]
pub fn encode_record(record: &Record) -> Vec<u8> {
    match record {
        Record::Settings(record) => encode(&**record),
        Record::Server(record) => encode(&**record),
        Record::Node(record) => encode(&**record),
        Record::Service(record) => encode(&**record),
        Record::Assignment(record) => encode(&**record),
        Record::Instance(record) => encode(&**record),
        Record::Pin(record) => encode(&**record),
        Record::History(record) => encode(&**record),
        Record::Delivery(record) => encode(&**record),
        Record::Client(record) => encode(&**record),
        Record::Automation(record) => encode(&**record),
        Record::Pause(record) => encode(&**record),
        Record::Receipt(record) => encode(&**record),
        Record::StorageNode(record) => encode(&**record),
        Record::Floor(record) => encode(&**record),
        Record::Rebalance(record) => encode(&**record),
        Record::Item(record) => encode(&**record),
        Record::Access(AccessRecord::Cas(record)) => encode(&**record),
        Record::Access(AccessRecord::Identity(record)) => encode(&**record),
        Record::Access(AccessRecord::Invite(record)) => encode(&**record),
    }
}

/// Reads the value of the row under `key`.
///
/// # Errors
/// [`FormatError`] when the value is not a complete and valid record of that key.
pub fn decode_record(key: &Key, bytes: &[u8]) -> Result<Record, FormatError> {
    let record = match key {
        Key::Settings => Record::Settings(Arc::new(open(bytes)?)),
        Key::Server(_) => Record::Server(Arc::new(open(bytes)?)),
        Key::Node(_) => Record::Node(Arc::new(open(bytes)?)),
        Key::Service(_) => Record::Service(Arc::new(open(bytes)?)),
        Key::Assignment(_) => Record::Assignment(Arc::new(open(bytes)?)),
        Key::Instance(..) => Record::Instance(Arc::new(open(bytes)?)),
        Key::Pin(_) => Record::Pin(Arc::new(open(bytes)?)),
        Key::History(_) => Record::History(Arc::new(open(bytes)?)),
        Key::Delivery(_) => Record::Delivery(Arc::new(open(bytes)?)),
        Key::Client(_) => Record::Client(Arc::new(open(bytes)?)),
        Key::Automation => Record::Automation(Arc::new(open(bytes)?)),
        Key::Pause(_) => Record::Pause(Arc::new(open(bytes)?)),
        Key::Receipt(..) => Record::Receipt(Arc::new(open(bytes)?)),
        Key::StorageNode(..) => Record::StorageNode(Arc::new(open(bytes)?)),
        Key::Floor(_) => Record::Floor(Arc::new(open(bytes)?)),
        Key::Rebalance(_) => Record::Rebalance(Arc::new(open(bytes)?)),
        Key::Item(..) => Record::Item(Arc::new(open(bytes)?)),
        Key::Access(key) => Record::Access(match key {
            AccessKey::Cas => AccessRecord::Cas(Arc::new(open(bytes)?)),
            AccessKey::Identity(_) => AccessRecord::Identity(Arc::new(open(bytes)?)),
            AccessKey::Invite(_) => AccessRecord::Invite(Arc::new(open(bytes)?)),
        }),
    };
    if matches!(&record, Record::Item(record) if !record.item.has_stored_form()) {
        return Err(FormatError::invalid(
            "item",
            "its copies are not in their stored form",
        ));
    }
    if record.key() == *key {
        Ok(record)
    } else {
        Err(FormatError::invalid(
            "row",
            format!("its value belongs to another key: {}", record.key()),
        ))
    }
}
