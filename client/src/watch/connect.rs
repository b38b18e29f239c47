//! Opens a watch at a server.

use super::slot::PairSlot;
use crate::{
    Error,
    classify::{Classified, classify},
    servers::{Connections, Server},
    shared::Shared,
};
use std::{sync::Arc, time::Duration};
use tenure_proto::v1::{self, discovery_client::DiscoveryClient};
use tonic::Streaming;

/// An open watch, and its server.
pub(super) struct Opened {
    pub(super) server: Arc<Server>,
    pub(super) stream: Streaming<v1::WatchResponse>,
}

/// Why a watch was not opened, or why it ended.
pub(super) enum Lost {
    /// The watch can continue at another server.
    Elsewhere(String),
    /// No server would accept the watch.
    End(Error),
}

impl Lost {
    pub(super) fn from_status(status: &tonic::Status) -> Self {
        match classify(status) {
            Classified::Final(error) => Self::End(error),
            Classified::Elsewhere(_, why) | Classified::Broken { why, .. } => Self::Elsewhere(why),
            Classified::NotNow(error) => Self::Elsewhere(error.to_string()),
        }
    }
}

/// How to choose the next server for a watch.
pub(super) struct Choice {
    /// The place in the list of servers at which the search begins.
    pub(super) turn: usize,
    /// The server that the watch has just left.
    pub(super) last: Option<Arc<Server>>,
    pub(super) slot: Option<PairSlot>,
    pub(super) over: Option<Connections>,
}

impl Choice {
    fn server(&self, shared: &Shared) -> Arc<Server> {
        let last = self.last.as_ref();
        match &self.slot {
            Some(slot) => slot.choose(shared, self.turn, last),
            None => shared.servers.next_from(self.turn, last),
        }
    }
}

/// Opens a watch at the next server, after a pause.
pub(super) async fn open(
    shared: Arc<Shared>,
    request: v1::WatchRequest,
    choice: Choice,
    pause: Duration,
) -> Result<Opened, Lost> {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    let server = choice.server(&shared);
    let open = choice
        .over
        .and_then(|connections| connections.lock().get(server.endpoint()).cloned());
    let mut client = open.map_or_else(|| server.own_discovery(), DiscoveryClient::new);
    let answer = tokio::time::timeout(shared.options.attempt, client.watch(request)).await;
    let lost = match answer {
        Ok(Ok(answer)) => {
            shared.answered(&server, false);
            let stream = answer.into_inner();
            return Ok(Opened { server, stream });
        }
        Ok(Err(status)) => {
            let lost = Lost::from_status(&status);
            if matches!(lost, Lost::Elsewhere(_)) {
                server.avoid(false);
            }
            lost
        }
        Err(_) => {
            server.avoid(true);
            Lost::Elsewhere(format!("the server at {} does not answer", server.api()))
        }
    };
    shared.servers_may_have_changed();
    Err(lost)
}
