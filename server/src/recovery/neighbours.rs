//! Asks whether a server with a quorum runs at an address. The question changes nothing on that
//! server.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use hyper::{Request, StatusCode, Version};
use tenure_core::State;
use tenure_core::access::Fingerprint;
use tenure_core::recovery::{LeaderKey, Neighbour, Signature};
use tenure_proto::net::{self, Security};
use tokio::time::timeout;

/// A question to `GET /ready` has a random number in this header, and the answer a [`SignedLog`] as
/// JSON.
pub(crate) const LOG_HEADER: &str = "tenure-log";
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// A server that has a quorum.
pub(crate) struct Ready {
    pub(crate) api: String,
    challenge: String,
    /// None if it was restored, and has not taken over.
    log: Option<SignedLog>,
}

impl Ready {
    /// The server's log, if the server has this cluster's secret. A certificate is not enough,
    /// because a removed server keeps its own.
    pub(crate) fn log(&self, state: &State, key: &dyn LeaderKey) -> Option<Neighbour> {
        let SignedLog { log, signature } = self.log?;
        key.verify(state, &statement(&self.challenge, log), signature)
            .then_some(log)
    }
}

#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(crate) struct SignedLog {
    log: Neighbour,
    signature: Signature,
}

impl SignedLog {
    pub(crate) fn new(log: Neighbour, challenge: &str, state: &State, key: &dyn LeaderKey) -> Self {
        Self {
            log,
            signature: key.sign(state, &statement(challenge, log)),
        }
    }
}

fn statement(challenge: &str, log: Neighbour) -> Vec<u8> {
    format!(
        "log {} {} {} {challenge}",
        log.is_followed, log.era.0, log.lineage.0
    )
    .into_bytes()
}

pub(super) fn pinned(ca: &Fingerprint) -> Option<Security> {
    ca.0.first_chunk().copied().map(Security::Pinned)
}

/// The ways to connect that prove a server to be one of this cluster's.
pub(crate) fn securities(state: &State) -> Vec<Security> {
    match super::trusted_cas(state).as_slice() {
        [] => vec![Security::Plain],
        cas => cas.iter().filter_map(pinned).collect(),
    }
}

/// Asks each address in each of these ways, all at once.
pub(crate) async fn with_quorum<'a>(
    addresses: impl IntoIterator<Item = &'a String>,
    securities: &[Security],
) -> Vec<Ready> {
    let mut questions = Vec::new();
    for api in addresses {
        for security in securities {
            questions.push(timeout(ANSWER_WITHIN, ask(api, security)));
        }
    }
    let answers = join_all(questions).await;
    answers
        .into_iter()
        .filter_map(|answer| answer.ok()?.ok()?)
        .collect()
}

async fn ask(api: &str, security: &Security) -> io::Result<Option<Ready>> {
    let connection = security.open(api).await?;
    let challenge = super::random()?.to_string();
    // HTTP/1.0 needs no `Host` header, which the server could refuse.
    let request = Request::get("/ready")
        .version(Version::HTTP_10)
        .header(LOG_HEADER, &challenge)
        .body(String::new())
        .map_err(io::Error::other)?;
    let answer = net::request(connection, request)
        .await
        .map_err(io::Error::other)?;
    let header = answer.headers.get(LOG_HEADER);
    Ok((answer.status == StatusCode::OK).then(|| Ready {
        api: api.to_owned(),
        challenge,
        log: header.and_then(|header| serde_json::from_slice(header.as_bytes()).ok()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{ClusterSecret, GrantKey};
    use tenure_core::{Era, recovery::Lineage};

    #[test]
    fn only_a_fresh_answer_with_the_secret_of_the_cluster_counts() {
        let state = State::default();
        let key = |name| GrantKey::Open(ClusterSecret::of_open_cluster(name));
        let log = Neighbour {
            is_followed: true,
            era: Era(1),
            lineage: Lineage(7),
        };
        for (signer, answers, expected) in [
            ("ours", "2", Some(log)),
            ("ours", "1", None),
            ("other", "2", None),
        ] {
            let ready = Ready {
                api: String::new(),
                challenge: "2".to_owned(),
                log: Some(SignedLog::new(log, answers, &state, &key(signer))),
            };
            assert_eq!(ready.log(&state, &key("ours")), expected);
        }
    }
}
