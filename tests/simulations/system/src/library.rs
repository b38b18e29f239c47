//! Load through the client library: retried changes that must apply once, and a watch that must
//! have no gap.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tenure_client::{Client, Consistency, Error, FailoverOptions, Options};
use tenure_core::records::NodeRef;
use tenure_core::state::{Filter, Record, RecordKind, RejectCode};
use tenure_core::values::{NodeName, Revision};
use testkit::watches::picture::{Picture, Records, by_key, difference};

use crate::nodes;
use crate::servers::{SERVERS, api};

/// How a change ended for the program that asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Made,
    Unknown,
    Nothing,
}

#[derive(Default)]
struct Inner {
    fates: BTreeMap<String, Fate>,
    picture: Option<Picture>,
    broken: Option<String>,
}

/// The answers that the programs got.
pub struct Message {
    inner: Mutex<Inner>,
    /// Programs end when this is set.
    pub stop: AtomicBool,
    /// The watcher stops at this revision.
    pub last: AtomicU64,
}

/// A client of all servers.
///
/// # Errors
/// Never: the options and the addresses are right.
pub fn client() -> Result<Client, Error> {
    Client::new((0..SERVERS).map(api), Options::default())
}

impl Default for Message {
    fn default() -> Self {
        Self {
            inner: Mutex::default(),
            stop: AtomicBool::new(false),
            last: AtomicU64::new(u64::MAX),
        }
    }
}

impl Message {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// The number of changes that were made, have an unknown outcome, and were not made.
    pub fn counts(&self) -> [u64; 3] {
        let mut counts = [0; 3];
        for fate in self.lock().fates.values() {
            counts[*fate as usize] += 1;
        }
        counts
    }

    /// A rule that the watch broke, or a change that was made twice.
    pub fn broken(&self) -> Option<String> {
        self.lock().broken.clone()
    }

    /// Whether the watcher has reached the last revision.
    fn is_watched(&self) -> bool {
        let inner = self.lock();
        let revision = inner
            .picture
            .as_ref()
            .map_or(0, |picture| picture.revision.0);
        revision >= self.last.load(Ordering::Relaxed)
    }

    /// Checks that the final nodes match the programs' answers and the watcher's picture.
    ///
    /// # Errors
    /// A description of the missing or extra node.
    pub fn judge(&self, nodes: &Records, is_restored: bool) -> Result<(), String> {
        let inner = self.lock();
        let mut names = BTreeSet::new();
        for record in nodes.values() {
            if let Record::Node(node) = record
                && !names.insert(node.name.as_str().to_owned())
            {
                return Err(format!("node {} is there twice", node.name));
            }
        }
        for (name, fate) in &inner.fates {
            match fate {
                Fate::Made if !names.contains(name) && !is_restored => {
                    return Err(format!(
                        "node {name} was acknowledged as added, but is missing"
                    ));
                }
                Fate::Nothing if names.contains(name) => {
                    return Err(format!("node {name} was reported as not added, but exists"));
                }
                Fate::Made | Fate::Unknown | Fate::Nothing => {}
            }
        }
        let picture = inner.picture.as_ref().ok_or("the watcher never began")?;
        match difference(&picture.records, nodes) {
            Some(what) => Err(format!("the watcher's picture is wrong: {what}")),
            None => Ok(()),
        }
    }
}

/// Adds nodes, one after the other, until it is told to stop.
async fn change(message: Arc<Message>, pause: Duration) -> turmoil::Result {
    let client = client()?;
    let mut at = 0;
    while !message.stopped() {
        at += 1;
        let name = format!("node-{at}");
        let added = client.admin().add_node(&name, None).await;
        let fate = match added {
            Ok(_) => Fate::Made,
            Err(Error::Rejected(reject)) if reject.code == RejectCode::AlreadyExists => {
                message.lock().broken = Some(format!("the addition of node {name} was made twice"));
                Fate::Made
            }
            Err(error) if error.may_have_happened() => Fate::Unknown,
            Err(_) => Fate::Nothing,
        };
        message.lock().fates.insert(name, fate);
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

/// Changes and watches until it is told to stop. Returns the final nodes.
pub async fn use_it(message: Arc<Message>, pause: Duration) -> turmoil::Result<Records> {
    choose().await?;
    let watching = tokio::task::spawn_local(watch(message.clone()));
    change(message.clone(), pause).await?;
    let (revision, records) = all_nodes().await?;
    message.last.store(revision.0, Ordering::Relaxed);
    watching.await??;
    Ok(records)
}

/// An operator names the first primary of the nodes' service.
async fn choose() -> turmoil::Result {
    let client = client()?;
    let first =
        FailoverOptions::default().with_to(Some(NodeRef::Name(NodeName::new(&nodes::host(0))?)));
    while let Err(why) = client
        .admin()
        .failover(&nodes::service(), first.clone())
        .await
    {
        tracing::info!(%why, "no first primary yet");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn all() -> Filter {
    Filter {
        kinds: [RecordKind::Node].into(),
        services: BTreeSet::new(),
    }
}

/// Watches the nodes up to the last revision.
async fn watch(message: Arc<Message>) -> turmoil::Result {
    let client = client()?;
    let mut watch = client.watch(&all());
    message.lock().picture = Some(Picture::blank());
    while !message.is_watched() {
        let Ok(event) = tokio::time::timeout(Duration::from_millis(500), watch.next()).await else {
            continue;
        };
        let mut inner = message.lock();
        let taken = match (event, inner.picture.as_mut()) {
            (Ok(event), Some(picture)) => picture.take(event),
            (Ok(_), None) => Ok(()),
            (Err(error), _) => Err(format!("the watch ended: {error}")),
        };
        if let Err(why) = taken {
            inner.broken = Some(why);
            break;
        }
    }
    Ok(())
}

/// All nodes, and the revision that shows them.
///
/// # Errors
/// When the cluster does not answer within the client's time.
async fn all_nodes() -> Result<(Revision, Records), Error> {
    let listed = client()?
        .discovery()
        .list(&all(), Consistency::Linearizable)
        .await?;
    Ok((listed.header.revision, by_key(listed.records)))
}
