//! `GET /metrics`. The server answers in every state, and leaves out what it cannot know.
//!
//! | Metrics | Source | Code |
//! |---|---|---|
//! | requests, syncs, proposals | counters that the server updates while it works | `server/src/meters.rs` |
//! | services, nodes, items | the state, read one service at a time; omitted if the state is older than 5 s | `metrics/state.rs` |
//! | forecasts, blockers, silent nodes | the leader's controller, which is asked about 32 services at a time | `metrics/leader.rs` |

mod leader;
mod requests;
mod state;

pub(super) use requests::{count, count_call};

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::routing::{MethodRouter, get};
use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
use tenure_storage::work;
use tokio::sync::Mutex;
use tonic::{Code, Status};

use super::admin::HealthRounds;
use super::authorizer::Authorizer;
use super::read::Reads;
use crate::caller::Caller;
use crate::config::Surface;
use crate::consensus::{Consensus, GroupStatus};
use crate::control::Control;
use crate::hub::HeartbeatHub;
use crate::meters::{Page, names};

/// A server that is cut off would report a healthy state for ever. So a scrape omits a state older
/// than this.
const STALE_AFTER: Duration = Duration::from_secs(5);

struct Scraper {
    consensus: Consensus,
    reads: Reads,
    hub: Arc<HeartbeatHub>,
    view: leader::View,
}

/// The handler of `/metrics`.
pub(super) fn route(
    consensus: &Consensus,
    reads: &Reads,
    control: &Control,
    health_rounds: &Arc<HealthRounds>,
    hub: &Arc<HeartbeatHub>,
) -> MethodRouter {
    tokio::spawn(count_leaders(consensus.clone()));
    // Scrapes take turns, so that a crowd of them cannot occupy all threads of the API.
    let scraper = Arc::new(Mutex::new(Scraper {
        consensus: consensus.clone(),
        reads: reads.clone(),
        hub: hub.clone(),
        view: leader::View::new(consensus.clone(), control.clone(), health_rounds.clone()),
    }));
    let authorizer = Authorizer::new(consensus.clone(), reads.clone());
    get(move |request: Request| async move {
        let caller: Caller = request.extensions().get().cloned().unwrap_or_default();
        if let Err(why) = authorizer.surface(&caller, Surface::Metrics).await {
            return Err(refusal(&why));
        }
        let mut scraper = scraper.lock().await;
        let page = scraper.scrape().await;
        match work::blocking(move || page.into_text()).await {
            Ok(Some(text)) => Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], text)),
            Ok(None) | Err(_) => Err(refusal(&Status::unavailable("this server is stopping"))),
        }
    })
}

fn refusal(why: &Status) -> (StatusCode, String) {
    let status = match why.code() == Code::Unavailable {
        true => StatusCode::SERVICE_UNAVAILABLE,
        false => StatusCode::FORBIDDEN,
    };
    (status, format!("{}\n", why.message()))
}

impl Scraper {
    async fn scrape(&mut self) -> Page {
        let (age, group) = (self.reads.age(), self.consensus.group());
        let mut page = Page::default();
        if age < STALE_AFTER {
            page = self.view.page().await;
            state::write(&mut page, &self.consensus, &self.hub).await;
        }
        self.write_own(&mut page, &group, age);
        let refusals = self.consensus.access().map(|access| access.audit.totals());
        for (why, count) in refusals.unwrap_or_default() {
            let why = serde_json::json!(why);
            page.put(
                names::REFUSALS,
                &[&why["code"].as_str().unwrap_or_default()],
                count,
            );
        }
        self.consensus.meters().write(&mut page);
        page
    }

    fn write_own(&self, page: &mut Page, group: &GroupStatus, age: Duration) {
        let own = self.consensus.id();
        // Raft still names a leader after that leader has lost its quorum.
        let leader = group.leader.filter(|_| age < STALE_AFTER);
        let voters = || group.servers.iter().filter(|server| server.voter);
        page.put(names::BUILD, &[&env!("CARGO_PKG_VERSION")], 1);
        page.put(names::HAS_LEADER, &[], leader.is_some());
        page.put(names::IS_LEADER, &[], leader == Some(own));
        page.put(
            names::IS_VOTER,
            &[],
            voters().any(|voter| voter.peer.id == own),
        );
        page.put(names::VOTERS, &[], voters().count());
        page.put(names::TERM, &[], group.term);
        page.put(names::APPLIED, &[], group.applied);
        if age < Duration::MAX {
            page.seconds(names::STATE_AGE, &[], age);
        }
        let written = self.consensus.reader().checkpointed_at();
        let written = written.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        page.seconds(names::CHECKPOINT, &[], written.unwrap_or_default());
        for server in &group.servers {
            if let Some(lag) = server.lag.filter(|_| leader == Some(own)) {
                page.put(names::PEER_LAG, &[&server.peer.id], lag);
            }
        }
    }
}

/// Counts the terms that get a leader, until the server stops.
async fn count_leaders(consensus: Consensus) {
    let (mut leadership, mut last) = (consensus.leadership(), None);
    loop {
        let now = *leadership.borrow_and_update();
        if now.leader.is_some() && last.replace(now.term).is_some_and(|last| last != now.term) {
            let changes = &consensus.meters().leader_changes;
            changes.fetch_add(1, Ordering::Relaxed);
        }
        tokio::select! {
            () = consensus.closed() => return,
            Ok(()) = leadership.changed() => {}
        }
    }
}
