//! A storage node's port. It serves the requests of gateways, and is itself a gateway for `curl` and `git`.

use crate::{
    Condition, Error, ErrorKind, ItemKind, blocking,
    git::{self, Push},
    item::Id,
    link::{ASK, Ask, ID, Inventory, MESSAGE_BYTES_MAX, Step, StoredVersion, Write, id_of},
    local_store::Stage,
    lock, random,
    storage_node::{Standing, StorageServer},
    stream::{self, Reader},
};
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use serde::Serialize;
use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};
use tenure_client::Credentials;
use tenure_core::{
    access::{Fingerprint, Principal},
    copies::ItemName,
};
use tenure_proto::net::{Acceptor, Admission, Connections, Incoming, Listener, Remote};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// How many requests of `curl` and `git` run at once; the others wait. They share the agent's file descriptors.
const CALLERS_MAX: usize = 512;
/// How long a caller may be silent before its first request, and in the middle of a file.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long the servers' decision on a caller is used. A revoked key works for this long.
const DECISION_FOR: Duration = Duration::from_secs(2);
const HEALTH_MAX: usize = 4_096;
const BIND_WITHIN: Duration = Duration::from_secs(30);

struct Port {
    storage_node: Arc<StorageServer>,
    callers: Semaphore,
    health: Mutex<BTreeMap<(Principal, Fingerprint), KeyCheck>>,
}

/// When the servers were last asked about a key, and their refusal. None if they admit it.
type KeyCheck = (Instant, Option<String>);

pub(crate) async fn listen(
    address: &str,
    credentials: Option<&Credentials>,
) -> Result<Incoming, Error> {
    let bind = async {
        let found = tokio::net::lookup_host(address).await?.next();
        let found = found.ok_or(std::io::ErrorKind::NotFound)?;
        // After a reload, the threads of the earlier storage node may have the port for a moment longer.
        let until = Instant::now() + Duration::from_secs(1);
        loop {
            match Listener::bind(found).await {
                Err(why)
                    if why.kind() == std::io::ErrorKind::AddrInUse && Instant::now() < until =>
                {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                bound => return bound,
            }
        }
    };
    let listener = bind
        .await
        .map_err(|why| ErrorKind::Invalid.of(format!("it cannot listen at {address}: {why}")))?;
    Ok(listener
        .incoming()
        .through(credentials.map(|credentials| Acceptor {
            tls_identity: credentials.tls_identity().clone(),
            connections: Connections::new(128, 4_096),
            admit: Box::new(
                |remote| match remote.presented().is_some_and(|it| it.vouched) {
                    true => Admission::Known,
                    false => Admission::AnonymousClient,
                },
            ),
        })))
}

pub(crate) async fn serve(storage_node: Arc<StorageServer>, mut incoming: Incoming) {
    let (callers, health) = (Semaphore::new(CALLERS_MAX), Mutex::default());
    let port = Arc::new(Port {
        storage_node,
        callers,
        health,
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // With a timer, hyper closes a connection that sends no further request for 30 s.
    builder.http1().timer(TokioTimer::new());
    while let Some(connection) = incoming.next().await {
        let Ok(connection) = connection else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (port, remote, builder) = (port.clone(), connection.remote(), builder.clone());
        let asked = CancellationToken::new();
        let mute = timeout(SILENCE_MAX, asked.clone().cancelled_owned());
        let service = service_fn(move |request: Request<hyper::body::Incoming>| {
            asked.cancel();
            let request = request.map(|body| stream::lingering(Body::new(body)));
            // A write must clean up after itself, also if its caller goes away.
            let answer = tokio::spawn(port.clone().answer(remote.clone(), request));
            async {
                Ok::<_, Infallible>(
                    answer
                        .await
                        .map_err(|why| ErrorKind::Unavailable.of(why))
                        .flatten()
                        .unwrap_or_else(refusal),
                )
            }
        });
        tokio::spawn(async move {
            tokio::select! {
                _ = builder.serve_connection(TokioIo::new(connection), service) => {}
                Err(_) = mute => {}
            }
        });
    }
}

fn refusal(why: Error) -> Response<Body> {
    let mut answer = Response::new(Body::from(format!("{why}\n")));
    *answer.status_mut() = why.cause.status();
    // Git shows the text of an error only with this type.
    answer.headers_mut().insert(
        header::CONTENT_TYPE,
        header::HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    answer
}

fn json(value: &impl Serialize) -> Result<Response<Body>, Error> {
    let answer = Response::builder().header(header::CONTENT_TYPE, "application/json");
    answer
        .body((serde_json::to_string(value)? + "\n").into())
        .map_err(|why| ErrorKind::Invalid.of(why))
}

impl Port {
    async fn answer(
        self: Arc<Self>,
        remote: Option<Arc<Remote>>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Error> {
        let ask: Option<Ask> = request
            .headers()
            .get(ASK)
            .map(|it| serde_json::from_slice(it.as_bytes()))
            .transpose()?;
        let reads = match &ask {
            Some(ask) => matches!(
                ask,
                Ask::Item(
                    _,
                    Step::Look | Step::Read(_) | Step::Pack(_) | Step::UploadPack { .. }
                )
            ),
            None => {
                request.method().is_safe() || request.uri().path().ends_with("/git-upload-pack")
            }
        };
        if let Some(remote) = remote {
            self.admit(&remote, reads).await?;
        }
        match ask {
            Some(Ask::Item(name, step)) => {
                let body = Reader::new(request.into_body());
                self.storage_node.check(reads)?;
                self.step(name, step, body).await
            }
            Some(Ask::Inventory) => json(&self.inventory().await?),
            Some(Ask::Bind) => json(&self.bind().await?),
            None => {
                let _turn = self.callers.acquire().await;
                self.for_caller(request).await
            }
        }
    }

    /// Asks the servers about a caller. While none answers, reads go on for the other storage nodes, and for those who were
    /// admitted before.
    async fn admit(&self, remote: &Remote, reads: bool) -> Result<(), Error> {
        let anonymous_client = || {
            ErrorKind::Denied.of("this cluster needs a credentials file: use https, with the credentials file as certificate and key")
        };
        let (caller, gateway) = (
            remote.presented().ok_or_else(anonymous_client)?,
            &self.storage_node.gateway,
        );
        let key = (caller.principal.clone(), caller.key);
        let known = lock(&self.health).get(&key).cloned();
        let refusal = match known {
            Some((at, None)) if at.elapsed() < DECISION_FOR => None,
            known => match timeout(DECISION_FOR / 2, gateway.copies.refusal_of(caller)).await {
                Ok(Ok(refusal)) => {
                    let mut all = lock(&self.health);
                    if (refusal.is_none() || known.is_some())
                        && all.insert(key, (Instant::now(), refusal.clone())).is_none()
                        && all.len() > HEALTH_MAX
                    {
                        all.pop_first();
                    }
                    refusal
                }
                Ok(Err(_)) | Err(_) => {
                    let is_peer = caller.vouched
                        && lock(&gateway.node_list)
                            .peers
                            .iter()
                            .any(|it| Principal::Node(it.node) == caller.principal);
                    let silence = || {
                        ErrorKind::Unavailable
                            .of("no server answers, so the credentials file cannot be checked")
                    };
                    known
                        .map(|it| it.1)
                        .or(is_peer.then_some(None))
                        .filter(|_| reads || is_peer)
                        .ok_or_else(silence)?
                }
            },
        };
        refusal.map_or(Ok(()), |why| {
            Err(ErrorKind::Denied.of(format!("{} is refused: {why}", caller.principal)))
        })?;
        remote.welcome();
        Ok(())
    }

    async fn for_caller(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let path = percent_encoding::percent_decode_str(request.uri().path()).decode_utf8();
        let path = path
            .map_err(|_| ErrorKind::Invalid.of("the path is not UTF-8"))?
            .into_owned();
        let (path, gateway) = (
            path.strip_prefix('/').unwrap_or(&path),
            &self.storage_node.gateway,
        );
        if self.storage_node.local_store.kind == ItemKind::Git {
            return git::serve_http(gateway, path, request).await;
        }
        let (head, body) = request.into_parts();
        let (name, mut body) = (
            ItemKind::Files.name(path)?,
            stream::impatient(body, SILENCE_MAX).into_data_stream(),
        );
        let (version, mut answer) = match head.method {
            Method::GET | Method::HEAD => {
                let answer = gateway.read(&name).await?;
                (id_of(&answer)?.version, answer)
            }
            Method::PUT => {
                let written = gateway
                    .write(&name, &mut body, None, condition(&head.headers)?)
                    .await?;
                (written.version, json(&written)?)
            }
            Method::DELETE => {
                gateway.remove(&name, condition(&head.headers)?).await?;
                let mut answer = Response::default();
                *answer.status_mut() = StatusCode::NO_CONTENT;
                return Ok(answer);
            }
            other => {
                return Err(ErrorKind::Invalid.of(format!(
                    "{other} is not served: use GET, HEAD, PUT or DELETE"
                )));
            }
        };
        answer.headers_mut().extend(
            format!("\"{version}\"")
                .parse()
                .map(|it| (header::ETAG, it)),
        );
        Ok(answer)
    }

    async fn step(
        &self,
        name: ItemName,
        step: Step,
        mut body: Reader,
    ) -> Result<Response<Body>, Error> {
        let (storage_node, item) = (&self.storage_node, name.clone());
        let answer = match step {
            Step::Upload(write) => {
                storage_node.catch_up(&name, write).await?;
                let uploaded = storage_node.in_local_store(move |local_store| {
                    let received = match local_store.kind {
                        ItemKind::Git => {
                            local_store.receive_pack(&item, write.write, write.base, body)
                        }
                        ItemKind::Files => local_store.receive(write.write, &mut body).map(drop),
                    };
                    received.or_else(|why| local_store.lock(&item)?.end(write.write).and(Err(why)))
                });
                uploaded.await.and_then(|()| json(&()))
            }
            Step::Stage(write) => self
                .stage(item, write, body.into_body())
                .await
                .and_then(|it| json(&it)),
            Step::Commit { write, id } => {
                self.commit(item, write, id).await.and_then(|()| json(&()))
            }
            Step::Look => {
                return json(
                    &storage_node
                        .in_local_store(move |local_store| local_store.lock(&item)?.current(None))
                        .await?
                        .id,
                );
            }
            Step::Check(id) => {
                let sound = storage_node
                    .in_local_store(move |local_store| {
                        local_store.verify(&item, id.version, Some(id))
                    })
                    .await?;
                sound.map_or_else(
                    || Err(ErrorKind::Damaged.of("its copy is not sound")),
                    |_| json(&()),
                )
            }
            Step::Relabel(version) => {
                let relabelled = storage_node.in_local_store(move |local_store| {
                    let (item, write) = (local_store.lock(&item)?, random()?);
                    let stored = item.relabel(version, write);
                    item.end(write).and(stored)
                });
                return json(&relabelled.await?);
            }
            Step::Read(id) => self.read(item, id).await,
            Step::Pack(id) => {
                let tips = String::from_utf8_lossy(
                    &stream::whole(body.into_body(), MESSAGE_BYTES_MAX).await?,
                )
                .into_owned();
                self.run_git(item, id, false, move |root, to| git::pack(root, &tips, to))
                    .await
            }
            Step::UploadPack { at, mode, v2 } => {
                self.run_git(item, at, mode != git::Mode::Advertise, move |root, to| {
                    git::upload_pack(root, (mode, v2), body, to)
                })
                .await
            }
        };
        // The caller has the catalog's word that this storage node has the copy.
        answer.inspect_err(|why| {
            lock(&storage_node.suspects).extend((why.cause >= ErrorKind::Damaged).then_some(name))
        })
    }

    async fn stage(
        &self,
        name: ItemName,
        write: Write,
        body: Body,
    ) -> Result<StoredVersion, Error> {
        let (storage_node, item) = (&self.storage_node, name.clone());
        let push: Option<Push> =
            serde_json::from_slice(&stream::whole(body, MESSAGE_BYTES_MAX).await?)?;
        if push.is_some() != (storage_node.local_store.kind == ItemKind::Git) {
            return Err(ErrorKind::Invalid.of("it has another driver than the other storage nodes"));
        }
        storage_node.catch_up(&name, write).await?;
        let staged = storage_node.in_local_store(move |local_store| {
            local_store.lock(&item)?.stage(write, push.as_ref())
        });
        let staged = staged.await;
        // The missing objects may be the storage node's own.
        if write.base.is_some()
            && staged
                .as_ref()
                .is_err_and(|it| it.cause == ErrorKind::Invalid)
        {
            storage_node.spot_check(name);
        }
        staged
    }

    async fn commit(&self, name: ItemName, write: u64, id: Option<Id>) -> Result<(), Error> {
        let root = self.storage_node.in_local_store(move |local_store| {
            let item = local_store.lock(&name)?;
            item.end(write)?;
            id.map(|id| item.current(Some(id)).map(|_| item.root.clone()))
                .transpose()
        });
        let (root, storage_node) = (root.await?, self.storage_node.clone());
        if let Some(root) = root.filter(|_| storage_node.local_store.kind == ItemKind::Git) {
            tokio::task::spawn_blocking(move || {
                if let Ok(Err(why)) = storage_node
                    .repacking
                    .try_lock()
                    .map(|_alone| git::repack(&root))
                {
                    tracing::warn!(repository = %root.display(), %why, "the packs were not merged");
                }
            });
        }
        Ok(())
    }

    async fn read(&self, name: ItemName, wanted: Id) -> Result<Response<Body>, Error> {
        let storage_node = self.storage_node.clone();
        let opened = blocking(move || {
            let (id, size, mut read) = storage_node.local_store.open(&name, wanted)?;
            let mut next = move || {
                read().or_else(|why| {
                    lock(&storage_node.suspects).insert(name.clone());
                    storage_node
                        .local_store
                        .lock(&name)?
                        .quarantine(id, &why)
                        .and(Err(why))
                })
            };
            // A small file is checked before the answer begins, so that the gateway can still ask another storage node.
            Ok((id, size, Bytes::from(next()?), next))
        });
        let (id, size, first, next) = opened.await?;
        let body = match first.len() as u64 == size {
            true => first.into(),
            false => Body::from_stream(
                futures::stream::iter([Ok(first)]).chain(stream::chunks(next).into_data_stream()),
            ),
        };
        let answer = Response::builder()
            .header(ID, id.to_string())
            .header(header::CONTENT_LENGTH, size)
            .header(header::CONTENT_TYPE, "application/octet-stream");
        answer.body(body).map_err(|why| ErrorKind::Invalid.of(why))
    }

    async fn run_git(
        &self,
        name: ItemName,
        wanted: Id,
        checks: bool,
        run: impl FnOnce(&std::path::Path, &mut stream::Pipe) -> Result<(), Error> + Send + 'static,
    ) -> Result<Response<Body>, Error> {
        let (storage_node, item) = (self.storage_node.clone(), name.clone());
        let root = self.storage_node.in_local_store(move |local_store| {
            let item = local_store.lock(&item)?;
            item.current(Some(wanted)).map(|_| item.root.clone())
        });
        let root = root.await?;
        Ok(Response::new(stream::produce(move |to| {
            let ran = run(&root, to);
            if matches!(&ran, Err(why) if why.cause == ErrorKind::Damaged) {
                lock(&storage_node.suspects).insert(name);
            } else if checks || ran.is_err() {
                storage_node.spot_check(name);
            }
            ran
        })))
    }

    async fn inventory(&self) -> Result<Inventory, Error> {
        self.storage_node.look(false).await;
        let is_bound = match self.storage_node.standing() {
            Standing::Bound(_) | Standing::Claimed(_) => true,
            Standing::Foreign => false,
            Standing::Unknown | Standing::Broken(_) => {
                return self
                    .storage_node
                    .check(false)
                    .and(Err(ErrorKind::Unavailable.of("it has just started")));
            }
        };
        let listed = self.storage_node.in_local_store(move |local_store| {
            let mut items = Vec::new();
            for name in local_store.items()? {
                let item = local_store.lock(&name)?;
                for it in item
                    .all()?
                    .into_iter()
                    .filter(|it| it.stage != Stage::Damaged)
                {
                    items.push((
                        name.clone(),
                        it.id,
                        item.size(it)?,
                        it.stage == Stage::Current,
                    ));
                }
            }
            Ok(Inventory { is_bound, items })
        });
        listed.await
    }

    async fn bind(&self) -> Result<(), Error> {
        let began = Instant::now();
        while self.storage_node.check(false).is_err() && began.elapsed() < BIND_WITHIN {
            self.storage_node.look(true).await;
            sleep(Duration::from_millis(100)).await;
        }
        self.storage_node.check(false)
    }
}

/// A header that is ignored would let a write replace what its caller meant to keep.
fn condition(headers: &HeaderMap) -> Result<Condition, Error> {
    let value = |name| {
        headers
            .get(name)
            .map(|it| it.to_str().unwrap_or_default().trim_matches('"'))
    };
    let others = [header::CONTENT_RANGE, header::IF_UNMODIFIED_SINCE]
        .iter()
        .any(|it| headers.contains_key(it));
    match (value(header::IF_MATCH).map(str::parse), value(header::IF_NONE_MATCH), others) {
        (None, None, false) => Ok(Condition::Any),
        (None, Some("*"), false) => Ok(Condition::Absent),
        (Some(Ok(version)), None, false) => Ok(Condition::Version(version)),
        _ => Err(ErrorKind::Invalid.of("a file is written as a whole; the conditions are `If-Match: \"VERSION\"` and `If-None-Match: *`")),
    }
}
