//! Keys of rows: a byte for the kind, then what identifies the record within its kind. No key is a
//! prefix of another one. Keys sort like the core's keys.

use std::fmt::Display;

use tenure_core::access::{AccessKey, Principal};
use tenure_core::copies::ItemName;
use tenure_core::records::Scope;
use tenure_core::state::Key;
use tenure_core::values::{ClientId, Epoch, NodeId, Revision, ServerId, ServiceName};

use super::FormatError;

const SETTINGS: u8 = 1;
const SERVER: u8 = 2;
const NODE: u8 = 3;
const SERVICE: u8 = 4;
const ASSIGNMENT: u8 = 5;
const INSTANCE: u8 = 6;
const PIN: u8 = 7;
const HISTORY: u8 = 8;
const CLIENT: u8 = 9;
const AUTOMATION: u8 = 10;
const PAUSE: u8 = 11;
const RECEIPT: u8 = 12;
const STORAGE_NODE: u8 = 13;
const REBALANCE: u8 = 14;
const ITEM: u8 = 15;
const ACCESS: u8 = 16;
const DELIVERY: u8 = 60;
const FLOOR: u8 = 61;

/// The records about access, in the order of the core's keys.
const CAS: u8 = 1;
const SERVER_IDENTITY: u8 = 2;
const NODE_IDENTITY: u8 = 3;
const USER: u8 = 4;
const INVITE: u8 = 5;

/// The scopes of a pause, in the order of the core's scopes.
const CLUSTER: u8 = 1;
const OF_SERVICE: u8 = 2;
const OF_NODE: u8 = 3;

/// Ends a name; no name contains it.
const END: u8 = 0;

/// The key of a row.
#[must_use]
pub fn encode_key(key: &Key) -> Vec<u8> {
    match key {
        Key::Settings => vec![SETTINGS],
        Key::Server(id) => number(SERVER, id.0),
        Key::Node(id) => number(NODE, id.0),
        Key::Service(name) => named(SERVICE, name),
        Key::Assignment(name) => named(ASSIGNMENT, name),
        Key::Instance(service, node) => numbered(INSTANCE, service, node.0),
        Key::Pin(node) => number(PIN, node.0),
        Key::History(revision) => number(HISTORY, revision.0),
        Key::Delivery(hook) => [&[DELIVERY], hook.as_str().as_bytes(), &[END]].concat(),
        Key::Client(id) => number(CLIENT, id.0),
        Key::Automation => vec![AUTOMATION],
        Key::Pause(scope) => [vec![PAUSE], encode_scope(scope)].concat(),
        Key::Receipt(service, epoch) => numbered(RECEIPT, service, epoch.0),
        Key::StorageNode(service, node) => numbered(STORAGE_NODE, service, node.0),
        Key::Floor(service) => named(FLOOR, service),
        Key::Rebalance(service) => named(REBALANCE, service),
        Key::Access(key) => [vec![ACCESS], encode_access(key)].concat(),
        Key::Item(service, item) => {
            let mut bytes = named(ITEM, service);
            bytes.extend_from_slice(item.as_str().as_bytes());
            bytes.push(END);
            bytes
        }
    }
}

fn encode_access(key: &AccessKey) -> Vec<u8> {
    match key {
        AccessKey::Cas => vec![CAS],
        AccessKey::Identity(Principal::Server(id)) => number(SERVER_IDENTITY, id.0),
        AccessKey::Identity(Principal::Node(id)) => number(NODE_IDENTITY, id.0),
        AccessKey::Identity(Principal::User(name)) => {
            [&[USER], name.as_str().as_bytes(), &[END]].concat()
        }
        AccessKey::Invite(id) => [&[INVITE], &id[..]].concat(),
    }
}

fn encode_scope(scope: &Scope) -> Vec<u8> {
    match scope {
        Scope::Cluster => vec![CLUSTER],
        Scope::Service(name) => named(OF_SERVICE, name),
        Scope::Node(id) => number(OF_NODE, id.0),
    }
}

/// Reads the key of a row from the beginning of `bytes`. Returns the key and the bytes after it.
///
/// # Errors
/// [`FormatError`] when `bytes` do not begin with a key.
pub fn decode_key(bytes: &[u8]) -> Result<(Key, &[u8]), FormatError> {
    let (kind, rest) = bytes.split_first().ok_or(FormatError::Empty)?;
    let mut rest = Unread(rest);
    let key = match *kind {
        SETTINGS => Key::Settings,
        SERVER => Key::Server(ServerId(rest.number()?)),
        NODE => Key::Node(NodeId(rest.number()?)),
        SERVICE => Key::Service(rest.name(ServiceName::new)?),
        ASSIGNMENT => Key::Assignment(rest.name(ServiceName::new)?),
        INSTANCE => Key::Instance(rest.name(ServiceName::new)?, NodeId(rest.number()?)),
        PIN => Key::Pin(NodeId(rest.number()?)),
        HISTORY => Key::History(Revision(rest.number()?)),
        DELIVERY => Key::Delivery(rest.name(str::parse)?),
        CLIENT => Key::Client(ClientId(rest.number()?)),
        AUTOMATION => Key::Automation,
        PAUSE => Key::Pause(rest.scope()?),
        RECEIPT => Key::Receipt(rest.name(ServiceName::new)?, Epoch(rest.number()?)),
        STORAGE_NODE => Key::StorageNode(rest.name(ServiceName::new)?, NodeId(rest.number()?)),
        FLOOR => Key::Floor(rest.name(ServiceName::new)?),
        REBALANCE => Key::Rebalance(rest.name(ServiceName::new)?),
        ACCESS => Key::Access(rest.access()?),
        ITEM => Key::Item(rest.name(ServiceName::new)?, rest.name(ItemName::new)?),
        other => return Err(FormatError::UnknownRecord(other)),
    };
    Ok((key, rest.0))
}

/// The rest of a key. Each method takes one part from its beginning.
struct Unread<'a>(&'a [u8]);

impl<'a> Unread<'a> {
    fn bytes<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], FormatError> {
        let (first, rest) = self
            .0
            .split_first_chunk()
            .ok_or(FormatError::Missing(what))?;
        self.0 = rest;
        Ok(*first)
    }

    fn number(&mut self) -> Result<u64, FormatError> {
        self.bytes("number in a key").map(u64::from_be_bytes)
    }

    fn name<T, E: Display>(
        &mut self,
        parse: fn(&'a str) -> Result<T, E>,
    ) -> Result<T, FormatError> {
        let at = self.0.iter().position(|byte| *byte == END);
        let (text, rest) = self
            .0
            .split_at(at.ok_or(FormatError::Missing("end of a name in a key"))?);
        self.0 = &rest[1..];
        let text =
            std::str::from_utf8(text).map_err(|e| FormatError::invalid("name in a key", e))?;
        parse(text).map_err(|e| FormatError::invalid("name in a key", e))
    }

    fn access(&mut self) -> Result<AccessKey, FormatError> {
        let what = "rest of a key about access";
        Ok(AccessKey::Identity(match self.bytes(what)? {
            [CAS] => return Ok(AccessKey::Cas),
            [INVITE] => return self.bytes(what).map(AccessKey::Invite),
            [SERVER_IDENTITY] => Principal::Server(ServerId(self.number()?)),
            [NODE_IDENTITY] => Principal::Node(NodeId(self.number()?)),
            [USER] => Principal::User(self.name(str::parse)?),
            [other] => return Err(unknown("record about access", other)),
        }))
    }

    fn scope(&mut self) -> Result<Scope, FormatError> {
        match self.bytes("scope in a key")? {
            [CLUSTER] => Ok(Scope::Cluster),
            [OF_SERVICE] => Ok(Scope::Service(self.name(ServiceName::new)?)),
            [OF_NODE] => Ok(Scope::Node(NodeId(self.number()?))),
            [other] => Err(unknown("scope in a key", other)),
        }
    }
}

fn unknown(what: &'static str, kind: u8) -> FormatError {
    let number = kind.into();
    FormatError::UnknownValue { what, number }
}

fn number(kind: u8, number: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(9);
    bytes.push(kind);
    bytes.extend_from_slice(&number.to_be_bytes());
    bytes
}

fn named(kind: u8, name: &ServiceName) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(10 + name.as_str().len());
    bytes.push(kind);
    bytes.extend_from_slice(name.as_str().as_bytes());
    bytes.push(END);
    bytes
}

fn numbered(kind: u8, name: &ServiceName, number: u64) -> Vec<u8> {
    let mut bytes = named(kind, name);
    bytes.extend_from_slice(&number.to_be_bytes());
    bytes
}
