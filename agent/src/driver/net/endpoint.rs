//! Converts between an endpoint and its host and port.

use tenure_core::values::Endpoint;

/// The host (an IPv6 address without its brackets) and the port of an endpoint.
pub fn host_and_port(endpoint: &Endpoint) -> (String, u16) {
    let (host, port) = endpoint.as_str().rsplit_once(':').unwrap_or(("", ""));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (host.to_owned(), port.parse().unwrap_or(0))
}

/// The reverse of [`host_and_port`]. None if the host is not valid, or the port is 0.
#[must_use]
pub fn endpoint_of(host: &str, port: u16) -> Option<Endpoint> {
    match host.contains(':') {
        true => Endpoint::new(&format!("[{host}]:{port}")).ok(),
        false => Endpoint::new(&format!("{host}:{port}")).ok(),
    }
}
