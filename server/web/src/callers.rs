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
/// The maximum number of feeds. Each feed holds a copy of the records.
const FEEDS_MAX: usize = 64;

/// The kinds of request. Each kind has its own turns, so that none can delay another.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Read,
    Change,
    /// Any identity may send a large topology.
    Plan,
}

/// The most requests of each [`Lane`] that run at the same time. Each may hold a copy of the
/// records.
const AT_ONCE: [usize; 3] = [16, 4, 1];

type FeedKey = (Option<(Principal, Fingerprint)>, Content);

pub(crate) struct Callers {
    /// The servers that `tenure ui` asks. A server asks itself.
    servers: Vec<String>,
    options: Options,
    /// A server's own credentials file. The file does not exist before the server's first start.
    server_credentials: Option<PathBuf>,
    /// By user agent. No identity gets an answer that was read for another one.
    clients: Mutex<BTreeMap<Option<String>, Arc<OnceCell<Client>>>>,
    /// By identity, not by address. A thousand machines may share one credentials file.
    feeds: Mutex<BTreeMap<FeedKey, Feed>>,
    turns: [Semaphore; 3],
}

impl Callers {
    pub(crate) fn of_person(servers: Vec<String>, options: Options) -> Self {
        Self {
            servers,
            options,
            server_credentials: None,
            clients: Mutex::default(),
            feeds: Mutex::default(),
            turns: AT_ONCE.map(Semaphore::new),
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
    async fn connect(&self, deadline: Duration) -> Result<Client, Error> {
        let (mut servers, mut options) = (self.all.servers.clone(), self.all.options.clone());
        options.deadline = deadline;
        if let Some(sender) = &self.sender {
            // Linux connects to this host when the address is 0.0.0.0 or [::].
            servers = vec![sender.api.to_string()];
            options.user_agent = sender.user_agent.clone();
            // Without the name of a caller, the credentials file would give the rights of the
            // server.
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
        let turn = timeout(TIME_LIMIT, self.all.turns[lane as usize].acquire()).await;
        let _turn = turn.map_err(|_| busy())?;
        if !matches!(lane, Lane::Change) {
            return Ok(operation(self.client().await?.ops()).await?);
        }
        // A change registers its client. Closing a shared registration would break other changes in
        // flight.
        let client = self.connect(self.all.options.deadline).await?;
        let done = operation(client.ops()).await;
        tokio::spawn(client.close());
        self.all.feeds.lock().values().for_each(Feed::refresh);
        Ok(done?)
    }

    /// The feed that all streams of this caller's identity share.
    pub(crate) async fn feed(&self, content: Content) -> Result<Feed, OpsError> {
        let client = self.client().await?;
        let key = (
            self.sender.as_ref().and_then(|sender| sender.key.clone()),
            content,
        );
        let mut feeds = self.all.feeds.lock();
        feeds.retain(|_, feed| feed.runs());
        if feeds.len() >= FEEDS_MAX && !feeds.contains_key(&key) {
            return Err(busy());
        }
        let start = || Feed::start(client.ops(), content);
        Ok(feeds.entry(key).or_insert_with(start).clone())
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
