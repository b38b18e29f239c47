//! Keys of rows: a byte for the kind, then what identifies the record within its kind. No key is a prefix of
//! another one. Keys sort like the core's keys.

use tenure_core::access::{AccessKey, Principal};
use tenure_core::copies::ItemName;
use tenure_core::{ClientId, Epoch, Key, NodeId, Revision, Scope, ServerId, ServiceName};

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
const HOLDER: u8 = 13;
const REBALANCE: u8 = 14;
const ITEM: u8 = 15;
const ACCESS: u8 = 16;
const DELIVERY: u8 = 60;

/// The records about access, in the order of the core's keys.
const AUTHORITIES: u8 = 1;
const SERVER_IDENTITY: u8 = 2;
const NODE_IDENTITY: u8 = 3;
const LOGIN: u8 = 4;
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
        Key::Holder(service, node) => numbered(HOLDER, service, node.0),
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
        AccessKey::Authorities => vec![AUTHORITIES],
        AccessKey::Identity(Principal::Server(id)) => number(SERVER_IDENTITY, id.0),
        AccessKey::Identity(Principal::Node(id)) => number(NODE_IDENTITY, id.0),
        AccessKey::Identity(Principal::Login(name)) => {
            [&[LOGIN], name.as_str().as_bytes(), &[END]].concat()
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
    match *kind {
        SETTINGS => Ok((Key::Settings, rest)),
        SERVER => read_number(rest).map(|(id, rest)| (Key::Server(ServerId(id)), rest)),
        NODE => read_number(rest).map(|(id, rest)| (Key::Node(NodeId(id)), rest)),
        SERVICE => read_name(rest).map(|(name, rest)| (Key::Service(name), rest)),
        ASSIGNMENT => read_name(rest).map(|(name, rest)| (Key::Assignment(name), rest)),
        INSTANCE => {
            let (service, rest) = read_name(rest)?;
            let (node, rest) = read_number(rest)?;
            Ok((Key::Instance(service, NodeId(node)), rest))
        }
        PIN => read_number(rest).map(|(id, rest)| (Key::Pin(NodeId(id)), rest)),
        HISTORY => read_number(rest).map(|(at, rest)| (Key::History(Revision(at)), rest)),
        DELIVERY => {
            let (hook, rest) = read_text(rest)?;
            let hook = hook
                .parse()
                .map_err(|e| FormatError::invalid("name in a key", e))?;
            Ok((Key::Delivery(hook), rest))
        }
        CLIENT => read_number(rest).map(|(id, rest)| (Key::Client(ClientId(id)), rest)),
        AUTOMATION => Ok((Key::Automation, rest)),
        PAUSE => read_scope(rest).map(|(scope, rest)| (Key::Pause(scope), rest)),
        RECEIPT => {
            let (service, rest) = read_name(rest)?;
            let (epoch, rest) = read_number(rest)?;
            Ok((Key::Receipt(service, Epoch(epoch)), rest))
        }
        HOLDER => {
            let (service, rest) = read_name(rest)?;
            let (node, rest) = read_number(rest)?;
            Ok((Key::Holder(service, NodeId(node)), rest))
        }
        REBALANCE => read_name(rest).map(|(name, rest)| (Key::Rebalance(name), rest)),
        ACCESS => read_access(rest).map(|(key, rest)| (Key::Access(key), rest)),
        ITEM => {
            let (service, rest) = read_name(rest)?;
            let (item, rest) = read_text(rest)?;
            let item = ItemName::new(item).map_err(|e| FormatError::invalid("name in a key", e))?;
            Ok((Key::Item(service, item), rest))
        }
        other => Err(FormatError::UnknownRecord(other)),
    }
}

fn read_access(bytes: &[u8]) -> Result<(AccessKey, &[u8]), FormatError> {
    let missing = || FormatError::Missing("rest of a key about access");
    let (kind, rest) = bytes.split_first().ok_or_else(missing)?;
    let (principal, rest) = match *kind {
        AUTHORITIES => return Ok((AccessKey::Authorities, rest)),
        INVITE => {
            let (id, rest) = rest.split_first_chunk().ok_or_else(missing)?;
            return Ok((AccessKey::Invite(*id), rest));
        }
        SERVER_IDENTITY => {
            read_number(rest).map(|(id, rest)| (Principal::Server(ServerId(id)), rest))?
        }
        NODE_IDENTITY => read_number(rest).map(|(id, rest)| (Principal::Node(NodeId(id)), rest))?,
        LOGIN => {
            let (name, rest) = read_text(rest)?;
            let name = name
                .parse()
                .map_err(|e| FormatError::invalid("name in a key", e))?;
            (Principal::Login(name), rest)
        }
        other => {
            return Err(FormatError::UnknownValue {
                what: "record about access",
                number: other.into(),
            });
        }
    };
    Ok((AccessKey::Identity(principal), rest))
}

fn read_scope(bytes: &[u8]) -> Result<(Scope, &[u8]), FormatError> {
    let missing = FormatError::Missing("scope in a key");
    let (kind, rest) = bytes.split_first().ok_or(missing)?;
    match *kind {
        CLUSTER => Ok((Scope::Cluster, rest)),
        OF_SERVICE => read_name(rest).map(|(name, rest)| (Scope::Service(name), rest)),
        OF_NODE => read_number(rest).map(|(id, rest)| (Scope::Node(NodeId(id)), rest)),
        other => Err(FormatError::UnknownValue {
            what: "scope in a key",
            number: other.into(),
        }),
    }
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

fn read_number(bytes: &[u8]) -> Result<(u64, &[u8]), FormatError> {
    let (number, rest) = bytes
        .split_first_chunk::<8>()
        .ok_or(FormatError::Missing("number in a key"))?;
    Ok((u64::from_be_bytes(*number), rest))
}

fn read_name(bytes: &[u8]) -> Result<(ServiceName, &[u8]), FormatError> {
    let (text, rest) = read_text(bytes)?;
    let name = ServiceName::new(text).map_err(|e| FormatError::invalid("name in a key", e))?;
    Ok((name, rest))
}

fn read_text(bytes: &[u8]) -> Result<(&str, &[u8]), FormatError> {
    let at = bytes
        .iter()
        .position(|byte| *byte == END)
        .ok_or(FormatError::Missing("end of a name in a key"))?;
    let text = std::str::from_utf8(&bytes[..at]);
    let text = text.map_err(|e| FormatError::invalid("name in a key", e))?;
    Ok((text, &bytes[at + 1..]))
}
