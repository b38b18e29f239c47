//! The thread that answers `/v1` and feeds the pages. It has one client of the cluster for each caller.

use super::{
    answer,
    feed::{Content, Feed},
    openapi, routes,
};
use crate::{args::Global, cluster::Cluster, context::Context, exit::Failure, output};
use axum::{
    body::Bytes,
    http::{Method, StatusCode, header::ALLOW, request::Parts},
    response::{IntoResponse, Response},
};
use serde_json::json;
use std::{
    cell::{LazyCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};
use tenure_core::access::{Fingerprint, Principal};
use tenure_core::{Endpoint, Note, ServiceName};
use tenure_server::HttpCaller;
use tokio::{
    sync::{OnceCell, OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    task::{LocalSet, spawn_local},
    time::timeout,
};

/// The most commands that run at the same time. Each may hold a copy of the records.
const READS_AT_ONCE: usize = 16;
const POSTS_AT_ONCE: usize = 4;
/// How long a request waits for its turn, and how long a read tries.
const PATIENCE: Duration = Duration::from_secs(5);
/// With more callers than this, the worker closes the clients of idle callers.
const CALLERS_KEPT: usize = 32;
/// The maximum number of feeds. Each feed holds a copy of the records.
const FEEDS_MAX: usize = 64;

/// A request that has passed the guard.
pub(super) struct Job {
    pub(super) visitor: Option<HttpCaller>,
    pub(super) head: Parts,
    pub(super) body: Bytes,
    pub(super) reply: oneshot::Sender<Response>,
    pub(super) _place: [OwnedSemaphorePermit; 2],
}

/// Starts the thread. It ends with the last sender.
pub(super) fn start(global: Global) -> Result<mpsc::UnboundedSender<Job>, Failure> {
    let failed = |why| Failure::local(format!("cannot start the thread of the page: {why}"));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().map_err(failed)?;
    let (sender, jobs) = mpsc::unbounded_channel();
    // Commands expect the stack of a main thread.
    let thread = std::thread::Builder::new()
        .name("web".to_owned())
        .stack_size(8 << 20);
    let run = move || LocalSet::new().block_on(&runtime, work(global, jobs));
    thread.spawn(run).map_err(failed)?;
    Ok(sender)
}

async fn work(global: Global, mut jobs: mpsc::UnboundedReceiver<Job>) {
    let worker = Rc::new(Worker {
        global,
        parser: LazyCell::new(|| RefCell::new(routes::parser())),
        callers: RefCell::default(),
        reads: Semaphore::new(READS_AT_ONCE),
        posts: Semaphore::new(POSTS_AT_ONCE),
        plans: Semaphore::new(1),
        feeds: RefCell::default(),
    });
    while let Some(job) = jobs.recv().await {
        let worker = worker.clone();
        spawn_local(async move {
            let answered = worker.answer(&job).await;
            let _caller_left = job
                .reply
                .send(answered.unwrap_or_else(|why| answer::failure(&why)));
        });
    }
}

type FeedKey = (Option<(Principal, Fingerprint)>, Content);

struct Worker {
    global: Global,
    parser: LazyCell<RefCell<clap::Command>>,
    callers: RefCell<BTreeMap<String, Rc<Caller>>>,
    reads: Semaphore,
    posts: Semaphore,
    /// Plans have their own limit. Otherwise any identity could delay a switchover by sending large topologies.
    plans: Semaphore,
    /// The feeds, by the caller's identity and not by its address. A thousand machines may share one login.
    feeds: RefCell<BTreeMap<FeedKey, Feed>>,
}

/// The data that the requests of one identity share. No identity gets an answer that was read for another one.
struct Caller {
    global: Global,
    visitor: Option<HttpCaller>,
    cluster: OnceCell<Cluster>,
}

impl Worker {
    async fn answer(&self, job: &Job) -> Result<Response, Failure> {
        let (head, caller) = (&job.head, self.caller(job.visitor.as_ref())?);
        let route = routes::find(head.uri.path());
        let method = route.as_ref().map_or("GET", |(route, _)| route.method);
        if head.method != method && (head.method != Method::HEAD || method != "GET") {
            let why = format!("{} takes no {}", head.uri.path(), head.method);
            let refusal = answer::refusal(StatusCode::METHOD_NOT_ALLOWED, why);
            return Ok(([(ALLOW, method)], refusal).into_response());
        }
        let mut given = routes::parameters(&head.uri, &job.body)?;
        if let Some((route, in_path)) = route {
            given.extend(in_path);
            let command = route.command(&mut self.parser.borrow_mut(), &given)?;
            return self.run(command, &caller, method == "POST").await;
        }
        match head.uri.path() {
            "/v1" | "/v1/openapi.json" => Ok(answer::json(
                openapi::describe(&self.parser.borrow()).to_string(),
            )),
            "/v1/watch" => {
                let (services, after) = watched(head, given)?;
                self.feed(&caller, Content::Records)
                    .await?
                    .stream(services, after)
                    .await
            }
            "/page/live" => {
                self.feed(&caller, Content::Page)
                    .await?
                    .stream(BTreeSet::new(), None)
                    .await
            }
            "/page/caller" => caller.about().await,
            path => Err(Failure::not_found(format!(
                "there is no route {path}; /v1/openapi.json lists all routes"
            ))),
        }
    }

    async fn run(
        &self,
        command: super::super::Command,
        caller: &Caller,
        is_post: bool,
    ) -> Result<Response, Failure> {
        let turns = match (&command, is_post) {
            (super::super::Command::Plan(_), _) => &self.plans,
            (_, true) => &self.posts,
            (_, false) => &self.reads,
        };
        let turn = timeout(PATIENCE, turns.acquire()).await;
        let _turn = turn.map_err(|_| answer::busy())?;
        let cluster = match is_post {
            // A command closes its client's registration, which would break other changes in flight. So each POST gets
            // its own client.
            true => caller.connect(None).await?,
            false => caller.cluster().await?.clone(),
        };
        let context = Context::connected(caller.global.clone(), cluster);
        let (exit, text) = output::capture(Box::pin(super::super::run(command, context))).await;
        if is_post {
            self.feeds.borrow().values().for_each(Feed::refresh);
        }
        let exit = [("tenure-exit", u16::from(exit?.code()))];
        Ok((exit, answer::json(text)).into_response())
    }

    async fn feed(&self, caller: &Caller, content: Content) -> Result<Feed, Failure> {
        let cluster = caller.cluster().await?;
        let key = (
            caller.visitor.as_ref().and_then(|it| it.key.clone()),
            content,
        );
        let mut feeds = self.feeds.borrow_mut();
        feeds.retain(|_, feed| feed.runs());
        if feeds.len() >= FEEDS_MAX && !feeds.contains_key(&key) {
            return Err(answer::busy());
        }
        let start = || Feed::start(cluster.clone(), content);
        Ok(feeds.entry(key).or_insert_with(start).clone())
    }

    fn caller(&self, visitor: Option<&HttpCaller>) -> Result<Rc<Caller>, Failure> {
        let name = visitor
            .and_then(|it| it.user_agent.clone())
            .unwrap_or_default();
        let mut callers = self.callers.borrow_mut();
        if let Some(known) = callers.get(&name) {
            return Ok(known.clone());
        }
        if callers.len() >= CALLERS_KEPT {
            callers.retain(|_, it| Rc::strong_count(it) > 1);
        }
        let mut global = self.global.clone();
        if let Some(visitor) = visitor {
            // Linux connects to this host when the address is 0.0.0.0 or [::].
            global.server = vec![Endpoint::new(&visitor.api.to_string()).map_err(Failure::local)?];
            // Without the name of a caller, the login would give the rights of the server.
            global.login = global.login.filter(|_| visitor.user_agent.is_some());
            global.actor = Note::new("web").ok();
        }
        let caller = Rc::new(Caller {
            global,
            visitor: visitor.cloned(),
            cluster: OnceCell::new(),
        });
        callers.insert(name, caller.clone());
        Ok(caller)
    }
}

impl Caller {
    async fn connect(&self, deadline: Option<Duration>) -> Result<Cluster, Failure> {
        let mut global = self.global.clone();
        global.deadline = global.deadline.or(deadline);
        let user_agent = self.visitor.as_ref().and_then(|it| it.user_agent.clone());
        Cluster::connect_as(&global, user_agent).await
    }

    async fn cluster(&self) -> Result<&Cluster, Failure> {
        let connect = || self.connect(Some(PATIENCE));
        self.cluster.get_or_try_init(connect).await
    }

    /// Tells the page which buttons to show. The servers check each action anyway.
    async fn about(&self) -> Result<Response, Failure> {
        let client = self.cluster().await?.client();
        let name = match &self.visitor {
            Some(visitor) => visitor.name.clone(),
            None => client
                .login()
                .map(|it| it.principal().to_string().replace('/', " ")),
        };
        let may_act = match name {
            // The page must also open while no leader answers.
            Some(_) => timeout(PATIENCE / 2, client.access().may_operate()).await != Ok(Ok(false)),
            None => client.login().is_none(),
        };
        let about =
            json!({ "name": name, "may_act": may_act, "is_server": self.visitor.is_some() });
        Ok(answer::json(about.to_string()))
    }
}

/// The services of a watch, and the revision after which it resumes.
fn watched(
    head: &Parts,
    mut given: routes::Parameters,
) -> Result<(BTreeSet<ServiceName>, Option<u64>), Failure> {
    if let Some(id) = head
        .headers
        .get("last-event-id")
        .filter(|it| !it.is_empty())
    {
        given.push(("after".to_owned(), id.to_str().unwrap_or("?").to_owned()));
    }
    let (mut services, mut after) = (BTreeSet::new(), None);
    for (name, value) in given {
        let wrong = |why: &str| Failure::invalid(format!("{name}={value}: {why}"));
        match name.as_str() {
            "service" => {
                services.insert(ServiceName::new(&value).map_err(|it| wrong(&it.to_string()))?);
            }
            "after" => after = Some(value.parse().map_err(|_| wrong("a revision is needed"))?),
            _ => return Err(wrong("this route takes [service, after]")),
        }
    }
    Ok((services, after))
}
