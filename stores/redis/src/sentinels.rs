//! Asks a running Redis Sentinel. Its file keeps dead replicas and Sentinels for ever, and does not mark them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, Value};
use tenure_agent::driver::store::endpoint_of;
use tenure_core::Endpoint;

use super::answer::{Answers, text};
use super::connection::{Connector, ask};
use super::settings::login;

const WITHIN: Duration = Duration::from_millis(500);

/// What one Sentinel sees of one primary. Each endpoint comes with whether it is up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentinelView {
    /// The primary.
    pub primary: (Endpoint, bool),
    /// Its replicas.
    pub replicas: Vec<(Endpoint, bool)>,
    /// The other Sentinels.
    pub sentinels: Vec<(Endpoint, bool)>,
}

/// Asks the Sentinel at `at` about the primary `name`, without TLS. It changes nothing, and takes a second at most.
///
/// # Errors
/// A sentence if the Sentinel does not answer, refuses the login, or does not know the name. A retry is safe.
pub async fn ask_sentinel(
    at: &Endpoint,
    username: Option<String>,
    password: Option<String>,
    name: &str,
) -> Result<SentinelView, String> {
    let login = login("", username, password, None).map_err(|why| why.to_string())?;
    let connector = Connector::at(at, Arc::new(login), None, WITHIN);
    let mut pipe = Pipeline::new();
    for question in ["MASTER", "REPLICAS", "SENTINELS"] {
        pipe.cmd("SENTINEL").arg(question).arg(name);
    }
    let values = ask(&mut None, &connector, &pipe, WITHIN).await;
    let answers = Answers::new(&pipe, values.map_err(|why| why.to_string())?);
    answers.all_done().map_err(|why| why.to_string())?;
    let list = |index| {
        let records = answers.get(index).ok().and_then(Value::as_sequence);
        records
            .unwrap_or_default()
            .iter()
            .filter_map(record)
            .collect()
    };
    Ok(SentinelView {
        primary: answers
            .get(0)
            .ok()
            .and_then(record)
            .ok_or("the Sentinel's reply names no primary")?,
        replicas: list(1),
        sentinels: list(2),
    })
}

fn record(value: &Value) -> Option<(Endpoint, bool)> {
    let pairs = value.as_sequence()?.chunks_exact(2);
    let fields = BTreeMap::from_iter(pairs.filter_map(|it| Some((text(&it[0])?, text(&it[1])?))));
    let endpoint = endpoint_of(fields.get("ip")?, fields.get("port")?.parse().ok()?)?;
    Some((endpoint, !fields.get("flags")?.contains("_down")))
}
