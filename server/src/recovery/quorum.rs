//! Asks whether a server with a quorum runs at an address. The question changes nothing on that
//! server.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use hyper::{Request, StatusCode, Version};
use tenure_core::access::Fingerprint;
use tenure_core::state::State;
use tenure_proto::net::{self, Security};
use tokio::time::timeout;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// What is known of the server at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerAnswer {
    /// No server of this cluster answers there.
    Silent,
    /// It runs, but is not in contact with a quorum.
    NoQuorum,
    /// It runs, and its cluster has a leader.
    Quorum,
}

pub(super) fn pinned(ca: &Fingerprint) -> Option<Security> {
    ca.0.first_chunk().copied().map(Security::Pinned)
}

/// The ways to connect that prove a server to be one of this cluster's.
pub(super) fn securities(state: &State) -> Vec<Security> {
    match super::trusted_cas(state).as_slice() {
        [] => vec![Security::Plain],
        cas => cas.iter().filter_map(pinned).collect(),
    }
}

/// Asks in each of these ways at once.
pub(super) async fn ask(api: &str, securities: &[Security]) -> ServerAnswer {
    let questions = securities
        .iter()
        .map(|security| timeout(ANSWER_WITHIN, ask_once(api, security)));
    let answers = join_all(questions).await.into_iter().flatten().flatten();
    answers.max().unwrap_or(ServerAnswer::Silent)
}

async fn ask_once(api: &str, security: &Security) -> io::Result<ServerAnswer> {
    let connection = security.open(api).await?;
    // HTTP/1.0 needs no `Host` header, which the server could refuse.
    let request = Request::get("/ready")
        .version(Version::HTTP_10)
        .body(String::new())
        .map_err(io::Error::other)?;
    let answer = net::request(connection, request)
        .await
        .map_err(io::Error::other)?;
    Ok(match answer.status {
        StatusCode::OK => ServerAnswer::Quorum,
        _ => ServerAnswer::NoQuorum,
    })
}
