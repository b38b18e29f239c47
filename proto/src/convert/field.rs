//! Parsing of single fields, so that each refusal names its field in the same way.

use crate::{ParseError, v1};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};
use tenure_core::records::Signature;
use tenure_core::values::{Attributes, Endpoint, HistoryId, NodeName, Note, ServiceName, Zone};

/// Parses a required message.
pub(super) fn message<W, T>(field: &str, value: Option<W>) -> Result<T, ParseError>
where
    T: TryFrom<W, Error = ParseError>,
{
    let value = value.ok_or_else(|| ParseError::new(field, "is missing"))?;
    T::try_from(value).map_err(|error| error.within(field))
}

/// Parses a required reason.
pub(super) fn reason<T>(field: &str, value: Option<v1::Reason>) -> Result<T, ParseError>
where
    T: serde::de::DeserializeOwned + From<tenure_core::values::Unknown>,
{
    let reason = value.map(v1::Reason::read);
    reason.ok_or_else(|| ParseError::new(field, "is missing"))
}

/// Parses an optional message.
pub(super) fn optional<W, T>(field: &str, value: Option<W>) -> Result<Option<T>, ParseError>
where
    T: TryFrom<W, Error = ParseError>,
{
    let parsed = value.map(T::try_from).transpose();
    parsed.map_err(|error| error.within(field))
}

/// Parses a repeated field of at most `max` elements.
pub(super) fn list<W, T>(
    field: &str,
    wire: Vec<W>,
    max: usize,
    parse: impl Fn(&str, W) -> Result<T, ParseError>,
) -> Result<Vec<T>, ParseError> {
    bounded(field, wire.len(), max)?;
    let mut parsed = Vec::with_capacity(wire.len());
    for (at, element) in wire.into_iter().enumerate() {
        // Only an error needs the element's path. A heartbeat has hundreds of elements.
        let placed = |error: ParseError| ParseError {
            field: format!("{field}[{at}]{}", error.field),
            ..error
        };
        parsed.push(parse("", element).map_err(placed)?);
    }
    Ok(parsed)
}

/// Parses a repeated field of at most `max` messages.
pub(super) fn messages<W, T>(field: &str, wire: Vec<W>, max: usize) -> Result<Vec<T>, ParseError>
where
    T: TryFrom<W, Error = ParseError>,
{
    list(field, wire, max, |place, element| {
        T::try_from(element).map_err(|error| error.within(place))
    })
}

/// Refuses a repeated field with too many elements.
pub(super) fn bounded(field: &str, count: usize, max: usize) -> Result<(), ParseError> {
    if count > max {
        let why = format!("has {count} elements, at most {max} are allowed");
        return Err(ParseError::new(field, why));
    }
    Ok(())
}

/// Refuses a repeated field with duplicates.
pub(super) fn distinct<'a, N: Ord + fmt::Display + 'a>(
    field: &str,
    names: impl Iterator<Item = &'a N> + Clone,
) -> Result<(), ParseError> {
    if names.clone().is_sorted_by(|a, b| a < b) {
        return Ok(());
    }
    let mut seen = BTreeSet::new();
    for (at, name) in names.enumerate() {
        if !seen.insert(name) {
            return Err(named_before(&format!("{field}[{at}]"), name));
        }
    }
    Ok(())
}

/// The error for a duplicate element.
pub(super) fn named_before(place: &str, name: impl fmt::Display) -> ParseError {
    ParseError::new(place, format!("names {name} twice"))
}

/// The error for an empty `oneof`.
pub(super) fn no_choice(field: &str) -> ParseError {
    let why = "is missing, or of a kind that this build does not know. Check that client and server versions match";
    ParseError::new(field, why)
}

/// The error for an empty `oneof` with the name `kind`.
pub(super) fn no_kind() -> ParseError {
    no_choice("kind")
}

/// Parses the number of an enum. Refuses a number that this build does not know.
pub(super) fn known<E: TryFrom<i32>>(field: &str, number: i32) -> Result<E, ParseError> {
    E::try_from(number).map_err(|_| {
        ParseError::new(
            field,
            format!("is {number}, which this build does not know"),
        )
    })
}

/// The error for an enum that is left unspecified.
pub(super) fn unspecified(field: &str) -> ParseError {
    ParseError::new(field, "is unspecified")
}

fn text<T, E: fmt::Display>(field: &str, parsed: Result<T, E>) -> Result<T, ParseError> {
    parsed.map_err(|error| ParseError::new(field, format!("is refused: {error}")))
}

pub(super) fn note(field: &str, value: &str) -> Result<Note, ParseError> {
    text(field, Note::new(value))
}

pub(super) fn history_id(field: &str, value: &str) -> Result<HistoryId, ParseError> {
    text(field, HistoryId::new(value))
}

pub(super) fn endpoint(field: &str, value: &str) -> Result<Endpoint, ParseError> {
    text(field, Endpoint::new(value))
}

/// Parses an endpoint. An empty text means none.
pub(super) fn optional_endpoint(field: &str, value: &str) -> Result<Option<Endpoint>, ParseError> {
    if value.is_empty() {
        return Ok(None);
    }
    endpoint(field, value).map(Some)
}

pub(super) fn optional_endpoint_to_wire(endpoint: Option<&Endpoint>) -> String {
    endpoint
        .map(|endpoint| endpoint.as_str().to_owned())
        .unwrap_or_default()
}

pub(super) fn service_name(field: &str, value: &str) -> Result<ServiceName, ParseError> {
    text(field, ServiceName::new(value))
}

pub(super) fn node_name(field: &str, value: &str) -> Result<NodeName, ParseError> {
    text(field, NodeName::new(value))
}

/// Parses a zone. An empty text means none.
pub(super) fn zone(field: &str, value: &str) -> Result<Option<Zone>, ParseError> {
    if value.is_empty() {
        return Ok(None);
    }
    text(field, Zone::new(value)).map(Some)
}

pub(super) fn attributes(
    field: &str,
    pairs: BTreeMap<String, String>,
) -> Result<Attributes, ParseError> {
    text(field, Attributes::new(pairs))
}

pub(super) fn attributes_to_wire(attributes: &Attributes) -> BTreeMap<String, String> {
    attributes.clone().into()
}

pub(super) fn zone_to_wire(zone: Option<&Zone>) -> String {
    zone.map(|zone| zone.as_str().to_owned())
        .unwrap_or_default()
}

/// A signature of another length is as invalid as any other wrong one.
pub(crate) fn signature(wire: &[u8]) -> Signature {
    wire.try_into().map(Signature).unwrap_or_default()
}

pub(crate) fn signature_to_wire(signature: Signature) -> prost::bytes::Bytes {
    if signature == Signature::default() {
        return prost::bytes::Bytes::new();
    }
    prost::bytes::Bytes::copy_from_slice(&signature.0)
}
