//! Reaches the server of this machine with that server's own identity.

use super::Context;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tenure_client::{Client, Credentials};
use tenure_core::values::Note;
use tenure_server::ServerConfig;

/// How long the command looks for a leader. That is several elections.
const LEADER_WITHIN: Duration = Duration::from_secs(2);
/// How long the command waits for this machine's server before it takes it to be stopped.
const STARTS_WITHIN: Duration = Duration::from_secs(5);

/// Whether the server of this client is part of a cluster with a leader.
pub(super) async fn has_leader(client: &Client) -> bool {
    let is_led = async {
        while client
            .admin()
            .status(tenure_client::Consistency::Linearizable)
            .await
            .is_err()
        {
            tokio::time::sleep(LEADER_WITHIN / 10).await;
        }
    };
    tokio::time::timeout(LEADER_WITHIN, is_led).await.is_ok()
}

/// Like [`own_server`], for a server that may be starting. The second run of `tenure recover`
/// often follows the start at once, and would otherwise restore the directory again.
pub(super) async fn started_server(config: &ServerConfig, context: &Context) -> Option<Client> {
    let answers = async {
        loop {
            match own_server(config, context).await {
                Some(client) => return client,
                None => tokio::time::sleep(STARTS_WITHIN / 50).await,
            }
        }
    };
    tokio::time::timeout(STARTS_WITHIN, answers).await.ok()
}

/// A client with the identity of this machine's server, if that server is running. A person's
/// credentials may be unknown to a restored state, and list only the former servers.
pub(super) async fn own_server(config: &ServerConfig, context: &Context) -> Option<Client> {
    let (_, listen) = config
        .listens()
        .into_iter()
        .find(|(key, _)| key.starts_with("api"))?;
    let api = match listen.ip().is_unspecified() {
        true => SocketAddr::new(Ipv4Addr::LOCALHOST.into(), listen.port()),
        false => listen,
    };
    let credentials = config
        .is_secure()
        .then(|| Credentials::load(config.credentials_file()));
    let options = tenure_client::Options::default()
        .with_deadline(context.global.deadline())
        .with_change_deadline(context.global.time_limit())
        .with_actor(actor(context).to_string())
        .with_credentials(credentials.transpose().ok()?);
    Client::connect([api.to_string()], options).await.ok()
}

/// Who acts, for the history.
pub(super) fn actor(context: &Context) -> Note {
    context
        .global
        .actor
        .clone()
        .unwrap_or_else(|| Note::truncated(&std::env::var("USER").unwrap_or_default()))
}
