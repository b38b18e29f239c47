//! Parses fields that several requests have.

use super::refusal;
use crate::caller::{Author, Caller};
use tenure_core::records::NodeRef;
use tenure_core::values::{Note, ServiceName};
use tenure_proto::v1;
use tonic::{Request, Status};

/// The name of a service.
pub(super) fn service(text: &str) -> Result<ServiceName, Status> {
    ServiceName::new(text).map_err(|why| refusal::invalid(format!("service: {why}")))
}

/// The caller's name, as the history shows it.
pub(super) fn author<T>(request: &Request<T>, actor: &str) -> Result<Author, Status> {
    let remark = Note::new(actor).map_err(|why| refusal::invalid(format!("actor: {why}")))?;
    Ok(Caller::of(request).author(remark))
}

/// The node in a field that must be set.
pub(super) fn node(field: &str, node: Option<v1::NodeRef>) -> Result<NodeRef, Status> {
    let node = node.ok_or_else(|| refusal::invalid(format!("{field}: is missing")))?;
    NodeRef::try_from(node).map_err(|error| refusal::invalid(error.within(field)))
}

/// Parses a field that may be empty.
pub(super) fn optional<T>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, Status>,
) -> Result<Option<T>, Status> {
    (!text.is_empty()).then(|| parse(text)).transpose()
}

/// How many elements an answer may have: what the request asks for, or else `default`, but never
/// more than `most`.
pub(super) fn limit(asked: u32, default: usize, most: usize) -> usize {
    match usize::try_from(asked).unwrap_or(most) {
        0 => default,
        some => some.min(most),
    }
}
