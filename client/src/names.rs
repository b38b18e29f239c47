//! Checks the names that callers pass as text. A malformed name is an [`Error::Invalid`].

use crate::Error;
use std::str::FromStr;
use tenure_core::values::{NameError, NodeName, ServiceName, Zone};

pub(crate) fn service(text: &str) -> Result<ServiceName, Error> {
    checked("service name", text)
}

pub(crate) fn node(text: &str) -> Result<NodeName, Error> {
    checked("node name", text)
}

pub(crate) fn zone(text: &str) -> Result<Zone, Error> {
    checked("zone", text)
}

fn checked<T: FromStr<Err = NameError>>(what: &str, text: &str) -> Result<T, Error> {
    text.parse()
        .map_err(|why| Error::Invalid(format!("the {what} {text:?} is invalid: {why}")))
}
