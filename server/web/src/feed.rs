//! One watch at the cluster that feeds many streams of server-sent events.

use crate::{
    overview,
    rows::{Audience, Reader, Row, Rows},
};
use axum::{
    body::Body,
    http::header::CONTENT_TYPE,
    response::{IntoResponse, Response},
};
use std::{
    collections::BTreeSet,
    convert::Infallible,
    time::{Duration, Instant},
};
use tenure_client::{
    Consistency, WatchEvent,
    ops::{Ops, OpsError, OpsErrorKind, Watched},
};
use tenure_core::state::{Event, Filter, Key, RecordKind};
use tenure_core::values::ServiceName;
use tokio::{
    sync::watch,
    time::{sleep, timeout, timeout_at},
};

/// An idle stream gets a `progress` event at this interval.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// The pause after a stream has caught up. Without it, a burst of changes would cost many small
/// writes.
const REST: Duration = Duration::from_millis(10);
/// How long a new stream waits for the first snapshot, and then for the revision that it resumes
/// after.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(20);
const REVISION_WITHIN: Duration = Duration::from_secs(2);

/// What a feed carries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Content {
    /// Every record, for `/v1/watch`.
    Records,
    /// The records that every view of the web UI needs. Instances change most often, so the
    /// overview summarises them.
    Page,
}

#[derive(Clone)]
pub(crate) struct Feed {
    ops: Ops,
    rows: watch::Sender<Rows>,
    /// Signals the overview task to poll again, because its data is outdated.
    news: watch::Sender<()>,
}

impl Feed {
    /// Starts a feed on this thread. The feed ends some time after its last stream has closed.
    pub(crate) fn start(ops: Ops, content: Content) -> Self {
        let feed = Self {
            ops: ops.clone(),
            rows: watch::Sender::default(),
            news: watch::Sender::default(),
        };
        let own = feed.clone();
        tokio::spawn(async move {
            let idle = OpsError::new(OpsErrorKind::Unreachable, "the watch has ended");
            let why = tokio::select! {
                Err(why) = own.follow(&ops, content) => why,
                () = own.unused(content) => idle,
                () = overview::keep(&ops, &own.rows, &own.news), if content == Content::Page => idle,
            };
            own.rows.send_modify(|rows| {
                rows.reset(0);
                rows.ended = Some(why);
                rows.announce();
            });
        });
        feed
    }

    pub(crate) fn runs(&self) -> bool {
        self.rows.borrow().ended.is_none()
    }

    /// Makes the overview task poll again soon.
    pub(crate) fn refresh(&self) {
        self.news.send_replace(());
    }

    async fn unused(&self, content: Content) {
        // Only `/v1/watch` streams resume after a reconnect, so only their feed is kept for long.
        let seconds = if content == Content::Records { 300 } else { 3 };
        let mut idle = 0;
        while idle < seconds {
            sleep(Duration::from_secs(1)).await;
            self.rows.send_if_modified(|rows| {
                rows.sweep();
                false
            });
            idle = if self.rows.is_closed() { idle + 1 } else { 0 };
        }
    }

    async fn follow(&self, ops: &Ops, content: Content) -> Result<Infallible, OpsError> {
        let mut filter = Filter::default();
        if content == Content::Page {
            filter.kinds = RecordKind::ALL.into();
            filter.kinds.remove(&RecordKind::Instance);
        }
        let (mut watch, mut watched) = (ops.client().watch(&filter), Watched::default());
        loop {
            match watch.next().await? {
                WatchEvent::Snapshot { revision, records } => {
                    watched = Watched::default();
                    let events = records.into_iter().map(|record| Event {
                        key: record.key(),
                        after: Some(record),
                    });
                    let keys = watched.apply(events).keys;
                    let all: Vec<Row> = keys.iter().filter_map(|key| row(&watched, key)).collect();
                    self.rows.send_modify(|rows| {
                        rows.reset(revision.0);
                        all.into_iter().for_each(|row| rows.put(row));
                        rows.announce();
                    });
                    self.refresh();
                }
                WatchEvent::Changes { revision, events } => {
                    let keys = watched.apply(events).keys;
                    let all: Vec<Row> = keys.iter().filter_map(|key| row(&watched, key)).collect();
                    self.rows.send_modify(|rows| {
                        (rows.revision, rows.current_at) = (Some(revision.0), Some(Instant::now()));
                        all.into_iter().for_each(|row| rows.put(row));
                        rows.announce();
                    });
                    if keys
                        .iter()
                        .any(|key| matches!(key, Key::Service(_) | Key::Pause(_)))
                    {
                        self.refresh();
                    }
                }
                WatchEvent::Progress { revision, age } => self.rows.send_modify(|rows| {
                    rows.revision = Some(revision.0);
                    // A server that was never current reports the maximum age. That value does not
                    // fit and is ignored.
                    let age = u32::try_from(age.0).map(|ms| Duration::from_millis(ms.into()));
                    let at = age.ok().and_then(|age| Instant::now().checked_sub(age));
                    rows.current_at = rows.current_at.max(at);
                }),
                WatchEvent::Compacted { .. } | WatchEvent::Interrupted { .. } => {}
            }
            // A backlog of changes must not keep the requests on this thread waiting.
            tokio::task::consume_budget().await;
        }
    }

    /// An endless answer with the rows of these services, or with all rows.
    pub(crate) async fn stream(
        &self,
        services: BTreeSet<ServiceName>,
        after: Option<u64>,
    ) -> Result<Response, OpsError> {
        let mut rows = self.rows.subscribe();
        let begun = timeout(
            SNAPSHOT_WITHIN,
            rows.wait_for(|rows| rows.revision.is_some()),
        );
        if begun.await.is_err() {
            return Err(OpsError::new(
                OpsErrorKind::Unreachable,
                "no server has sent the state of the cluster. Run `tenure status` to see which servers answer",
            ));
        }
        self.catch_up(&mut rows, after).await?;
        if let Some(why) = &rows.borrow().ended {
            return Err(why.clone());
        }
        let reader = Reader::new(&rows.borrow(), services, after);
        self.rows.send_if_modified(|rows| {
            rows.listen(&reader);
            false
        });
        let events = futures::stream::unfold((rows, reader), |(rows, mut reader)| async move {
            let text = next(&rows, &mut reader).await?;
            Some((Ok::<_, Infallible>(text), (rows, reader)))
        });
        Ok((
            [(CONTENT_TYPE, "text/event-stream")],
            Body::from_stream(events),
        )
            .into_response())
    }

    /// Waits for the caller's revision, because its previous server may be ahead of this one.
    async fn catch_up(
        &self,
        rows: &mut watch::Receiver<Rows>,
        after: Option<u64>,
    ) -> Result<(), OpsError> {
        let mut reaches = async |wanted: Option<u64>| {
            let reached = rows.wait_for(|rows| rows.revision >= wanted || rows.ended.is_some());
            timeout(REVISION_WITHIN, reached).await.is_ok()
        };
        if reaches(after).await {
            return Ok(());
        }
        // A revision that not even the leader has is one of another cluster, and the stream starts
        // with `reset`.
        let filter = Filter {
            kinds: [RecordKind::Settings].into(),
            ..Filter::default()
        };
        let discovery = self.ops.client().discovery();
        let latest = timeout(
            REVISION_WITHIN,
            discovery.list(&filter, Consistency::Linearizable),
        );
        if let Ok(Ok(latest)) = latest.await
            && reaches(after.min(Some(latest.header.revision.0))).await
        {
            return Ok(());
        }
        let why = format!(
            "this server has not reached revision {}, and would send an older state. Ask another server",
            after.unwrap_or_default()
        );
        Err(OpsError::new(OpsErrorKind::Unreachable, why))
    }
}

/// The next events of a stream. None when the feed has ended.
async fn next(rows: &watch::Receiver<Rows>, reader: &mut Reader) -> Option<String> {
    let quiet = tokio::time::Instant::now() + PROGRESS_EVERY;
    loop {
        let text = {
            let rows = rows.borrow();
            rows.ended.is_none().then(|| reader.portion(&rows))?
        };
        if !text.is_empty() {
            // A long snapshot could delay agents' heartbeats, which this thread handles too.
            tokio::task::yield_now().await;
            return Some(text);
        }
        sleep(REST).await;
        let _due_anyway = timeout_at(quiet, reader.bell.notified()).await;
        if tokio::time::Instant::now() >= quiet {
            reader.ask_progress();
        }
    }
}

fn row(watched: &Watched, key: &Key) -> Option<Row> {
    let named = watched.named(key)?;
    Some(Row {
        key: format!("{key:?}"),
        audience: match key.service() {
            Some(name) => Audience::Service(name.clone()),
            None if matches!(key, Key::Pause(_)) => Audience::All,
            None => Audience::NoOthers,
        },
        json: serde_json::to_string(&named).ok()?,
        is_removed: named.record.is_none(),
    })
}
