//! Asks a running Redis Sentinel. Its file keeps dead replicas and Sentinels for ever, and does not
//! mark them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use tenure_agent::driver::SettingsError;
use tenure_agent::driver::net::{ConnectionError, endpoint_of};
use tenure_client::store::StoreError;
use tenure_core::values::Endpoint;

use crate::commands;
use crate::connection::Connector;
use crate::connection::answer::text;
use crate::settings::login;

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

/// Why a Sentinel has given no view.
#[derive(Debug, thiserror::Error)]
pub enum AskSentinelError {
    /// The login is incomplete.
    #[error(transparent)]
    Login(#[from] SettingsError),
    /// The Sentinel does not answer, or refuses the login.
    #[error(transparent)]
    Unanswered(#[from] ConnectionError),
    /// The Sentinel refuses a question, for example because it does not know the name.
    #[error(transparent)]
    Refused(#[from] StoreError),
    /// The Sentinel's reply has no address of a primary.
    #[error("the Sentinel's reply names no primary")]
    NoPrimary,
}

/// Asks the Sentinel at `at` about the primary `name`, without TLS. It changes nothing, and takes a
/// second at most.
///
/// # Errors
/// The Sentinel does not answer, refuses the login, or does not know the name. A retry is safe.
pub async fn ask_sentinel(
    at: &Endpoint,
    username: Option<String>,
    password: Option<String>,
    name: &str,
) -> Result<SentinelView, AskSentinelError> {
    let login = login("", username, password, None)?;
    let connector = Connector::at(at, Arc::new(login), None, WITHIN);
    let answers = connector
        .query_once(&commands::sentinel_view(name), WITHIN)
        .await?;
    answers.all_done().map_err(StoreError::from)?;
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
            .ok_or(AskSentinelError::NoPrimary)?,
        replicas: list(1),
        sentinels: list(2),
    })
}

fn record(value: &Value) -> Option<(Endpoint, bool)> {
    let pairs = value.as_sequence()?.as_chunks().0.iter();
    let fields =
        BTreeMap::from_iter(pairs.filter_map(|[key, value]| Some((text(key)?, text(value)?))));
    let endpoint = endpoint_of(fields.get("ip")?, fields.get("port")?.parse().ok()?)?;
    Some((endpoint, !fields.get("flags")?.contains("_down")))
}
