//! One client of the cluster for each caller, and the limits that all callers share.

use crate::{
    busy,
    feed::{Content, Feed},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tenure_client::{
    Client, Credentials, Error, Options,
    ops::{Ops, OpsError},
};
use tenure_core::access::{Fingerprint, Principal};
use tenure_server::HttpCaller;
use tokio::{
    sync::{OnceCell, Semaphore},
    time::timeout,
};

/// How long a request waits for its turn, and how long a read tries.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// With more callers than this, the clients of idle callers are closed.
const CALLERS_KEPT: usize = 32;
/// The maximum number of identities with an open web UI. Each has its own feed, because the
/// overview depends on its rights.
const PAGE_FEEDS_MAX: usize = 64;

/// The kinds of request. Each kind has its own turns, so that none can delay another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// A read of one service or node.
    Lookup,
    /// A read whose cost grows with the cluster.
    Read,
    Change,
    /// Any identity may send a large topology.
    Plan,
}

impl Lane {
    const ALL: [Self; 4] = [Self::Lookup, Self::Read, Self::Change, Self::Plan];

    /// The most requests that run at the same time: of all callers, and of one identity. Without
    /// the second limit, a busy reader's requests would all be ahead of anybody else's.
    fn at_once(self) -> (usize, usize) {
        match self {
            Self::Lookup => (64, 16),
            // Each may hold a copy of the records.
            Self::Read => (16, 4),
            Self::Change => (4, 4),
            Self::Plan => (1, 1),
        }
    }

    pub(crate) fn is_read(self) -> bool {
        matches!(self, Self::Lookup | Self::Read)
    }
}

/// An identity and its key. None for all callers without one.
type Identity = Option<(Principal, Fingerprint)>;

pub(crate) struct Callers {
    /// The servers that `tenure ui` asks. A server asks itself.
    servers: Vec<String>,
    options: Options,
    /// A server's own credentials file. The file does not exist before the server's first start.
    server_credentials: Option<PathBuf>,
    /// By user agent. No identity gets an answer that was read for another one.
    clients: Mutex<BTreeMap<Option<String>, Arc<OnceCell<Client>>>>,
    /// By identity, not by address. A thousand machines may share one credentials file.
    page_feeds: Mutex<BTreeMap<Identity, Feed>>,
    /// The feed of all `/v1/watch` streams. Every caller that is admitted may read all its records.
    shared_feed: tokio::sync::Mutex<Option<Feed>>,
    turns: [Semaphore; 4],
    /// The turns that each identity has left, while it uses any.
    own_turns: Mutex<BTreeMap<(Identity, Lane), Arc<Semaphore>>>,
}

impl Callers {
    pub(crate) fn of_person(servers: Vec<String>, options: Options) -> Self {
        Self {
            servers,
            options,
            server_credentials: None,
            clients: Mutex::default(),
            page_feeds: Mutex::default(),
            shared_feed: tokio::sync::Mutex::default(),
            turns: Lane::ALL.map(|lane| Semaphore::new(lane.at_once().0)),
            own_turns: Mutex::default(),
        }
    }

    pub(crate) fn of_server(credentials: PathBuf) -> Self {
        let options = Options::default()
            .with_actor("web".to_owned())
            .with_deadline(2 * TIME_LIMIT);
        Self {
            server_credentials: Some(credentials),
            ..Self::of_person(Vec::new(), options)
        }
    }

    /// `sender` is None for the person who runs `tenure ui`.
    pub(crate) fn of(self: &Arc<Self>, sender: Option<HttpCaller>) -> Caller {
        let name = sender.as_ref().and_then(|sender| sender.user_agent.clone());
        let mut clients = self.clients.lock();
        if clients.len() >= CALLERS_KEPT && !clients.contains_key(&name) {
            clients.retain(|_, client| Arc::strong_count(client) > 1);
        }
        let client = clients.entry(name).or_default().clone();
        Caller {
            all: self.clone(),
            sender,
            client,
        }
    }
}

/// Who has sent a request.
#[derive(Clone)]
pub(crate) struct Caller {
    all: Arc<Callers>,
    sender: Option<HttpCaller>,
    client: Arc<OnceCell<Client>>,
}

impl Caller {
    fn identity(&self) -> Identity {
        self.sender.as_ref().and_then(|sender| sender.key.clone())
    }

    /// A client with this caller's rights.
    async fn connect(&self, deadline: Duration) -> Result<Client, Error> {
        let user_agent = self
            .sender
            .as_ref()
            .and_then(|sender| sender.user_agent.clone());
        self.connect_as(user_agent, deadline).await
    }

    /// Without a user agent, the client has the rights of the server itself.
    async fn connect_as(
        &self,
        user_agent: Option<String>,
        deadline: Duration,
    ) -> Result<Client, Error> {
        let (mut servers, mut options) = (self.all.servers.clone(), self.all.options.clone());
        options.deadline = deadline;
        if let Some(sender) = &self.sender {
            // Linux connects to this host when the address is 0.0.0.0 or [::].
            servers = vec![sender.api.to_string()];
            options.user_agent = user_agent;
            // Only in a secure cluster does a sender have a user agent.
            let credentials = self
                .all
                .server_credentials
                .as_ref()
                .filter(|_| sender.user_agent.is_some());
            options.credentials = credentials.map(Credentials::load).transpose()?;
        }
        Client::connect(servers, options).await
    }

    async fn client(&self) -> Result<&Client, Error> {
        self.client
            .get_or_try_init(|| self.connect(TIME_LIMIT))
            .await
    }

    /// Runs an operation with this caller's rights, once it has its turn.
    pub(crate) async fn run<T, F>(
        &self,
        lane: Lane,
        operation: impl FnOnce(Ops) -> F,
    ) -> Result<T, OpsError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let own = self.own_turns(lane);
        let turn = async {
            (
                own.acquire().await,
                self.all.turns[lane as usize].acquire().await,
            )
        };
        let _turn = timeout(TIME_LIMIT, turn).await.map_err(|_| busy())?;
        if !matches!(lane, Lane::Change) {
            return Ok(operation(self.client().await?.ops()).await?);
        }
        // A change registers its client. Closing a shared registration would break other changes in
        // flight.
        let client = self.connect(self.all.options.deadline).await?;
        let done = operation(client.ops()).await;
        tokio::spawn(client.close());
        self.all.page_feeds.lock().values().for_each(Feed::refresh);
        Ok(done?)
    }

    fn own_turns(&self, lane: Lane) -> Arc<Semaphore> {
        let mut all = self.all.own_turns.lock();
        all.retain(|_, turns| Arc::strong_count(turns) > 1);
        let own = all.entry((self.identity(), lane));
        own.or_insert_with(|| Arc::new(Semaphore::new(lane.at_once().1)))
            .clone()
    }

    /// The feed of all records, which all callers share.
    pub(crate) async fn shared_feed(&self) -> Result<Feed, OpsError> {
        let mut shared = self.all.shared_feed.lock().await;
        if let Some(feed) = shared.as_ref().filter(|feed| feed.runs()) {
            return Ok(feed.clone());
        }
        let client = self.connect_as(None, TIME_LIMIT).await?;
        Ok(shared
            .insert(Feed::start(client.ops(), Content::Records))
            .clone())
    }

    /// The feed that all pages of this caller's identity share.
    pub(crate) async fn page_feed(&self) -> Result<Feed, OpsError> {
        let (client, identity) = (self.client().await?, self.identity());
        let mut feeds = self.all.page_feeds.lock();
        feeds.retain(|_, feed| feed.runs());
        if feeds.len() >= PAGE_FEEDS_MAX && !feeds.contains_key(&identity) {
            return Err(busy());
        }
        let start = || Feed::start(client.ops(), Content::Page);
        Ok(feeds.entry(identity).or_insert_with(start).clone())
    }

    /// Tells the web UI which buttons to show. The servers check each action anyway.
    pub(crate) async fn about(&self) -> Result<Value, OpsError> {
        let client = self.client().await?;
        let name = match &self.sender {
            Some(sender) => sender.name.clone(),
            None => client
                .credentials()
                .map(|credentials| credentials.principal().to_string().replace('/', " ")),
        };
        let may_act = match name {
            // The web UI must also open while no leader answers.
            Some(_) => {
                timeout(TIME_LIMIT / 2, client.access().may_operate()).await != Ok(Ok(false))
            }
            None => client.credentials().is_none(),
        };
        Ok(json!({ "name": name, "may_act": may_act, "is_server": self.sender.is_some() }))
    }
}
