//! What all measured systems get: the same keys and values, over the same kind of connection.

use std::time::Duration;

use futures::stream;
use tonic::transport::{Channel, Endpoint};

use crate::error::{BenchError, CallError};
use crate::tls::Tls;

/// The key that all watchers watch.
pub const WATCHED_KEY: &str = "bench-watched";
/// Bytes of every value written.
pub const VALUE_BYTES: usize = 256;
/// Digits at the front of a value that hold its number.
const NUMBER_DIGITS: usize = 20;
const CONNECT_BOUND: Duration = Duration::from_secs(5);

/// The key that belongs to a client.
#[must_use]
pub fn key_of(client: usize) -> String {
    format!("bench-{client:04}")
}

/// A connection that is open when this returns.
pub async fn connect(address: &str, tls: Option<Tls>) -> Result<Channel, BenchError> {
    let refused = |source| BenchError::Address {
        address: address.to_owned(),
        source,
    };
    let endpoint = Endpoint::from_shared(address.to_owned())
        .map_err(refused)?
        .connect_timeout(CONNECT_BOUND);
    match tls {
        Some(tls) => endpoint.connect_with_connector(tls).await.map_err(refused),
        None => endpoint.connect().await.map_err(refused),
    }
}

/// A lazy connection. A request opens it, and reopens it after a break.
pub fn connect_lazily(address: &str, tls: Option<Tls>) -> Result<Channel, BenchError> {
    let endpoint =
        Endpoint::from_shared(address.to_owned()).map_err(|source| BenchError::Address {
            address: address.to_owned(),
            source,
        })?;
    let endpoint = endpoint.connect_timeout(CONNECT_BOUND);
    Ok(match tls {
        Some(tls) => endpoint.connect_with_connector_lazy(tls),
        None => endpoint.connect_lazy(),
    })
}

/// A value of [`VALUE_BYTES`] printable bytes that begins with its number.
#[must_use]
pub fn value(number: u64) -> String {
    let mut value = format!("{number:0NUMBER_DIGITS$}");
    value.extend(std::iter::repeat_n('.', VALUE_BYTES - NUMBER_DIGITS));
    value
}

/// The number at the front of a value.
pub fn number_of(value: &[u8]) -> Result<u64, CallError> {
    value
        .get(..NUMBER_DIGITS)
        .and_then(|digits| std::str::from_utf8(digits).ok())
        .and_then(|digits| digits.parse().ok())
        .ok_or(CallError::WrongValue {
            got: value.len(),
            wanted: VALUE_BYTES,
        })
}

/// The numbers of the changes that one watcher gets.
pub type Numbers = stream::BoxStream<'static, Result<u64, CallError>>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_size_and_number() {
        for number in [0, 7, u64::MAX] {
            let value = value(number);
            assert_eq!(value.len(), VALUE_BYTES);
            assert_eq!(number_of(value.as_bytes()).expect("a number"), number);
        }
        assert!(number_of(b"7").is_err());
    }
}
