//! Reads and writes items across their storage nodes. Each storage node has a gateway for its callers, and so has the command line.

mod local;

pub use local::Adopted;

use crate::{
    Error, ErrorKind, ItemKind,
    git::Push,
    item::Id,
    link::{Ask, Link, Peer, Step, StoredVersion, Write},
    lock, random,
    stream::{self, IDLE_MAX},
};
use axum::body::{Body, BodyDataStream};
use bytes::Bytes;
use hyper::{Response, header::HeaderValue};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tenure_client::{
    Client, Consistency, Copies,
    copies::{ItemRefusal, Located, Locations, PlaceItem, Reported},
};
use tenure_core::{NodeId, Policy, ServiceName, copies::ItemName};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

/// How long a read waits for a leader. Several elections fit in.
const LEADER_WITHIN: Duration = Duration::from_secs(2);
/// The same wait, if the read before found no leader.
const LEADER_AGAIN_WITHIN: Duration = Duration::from_millis(100);
/// How long a storage node may be silent while another one can take its place.
const SPARE_WITHIN: Duration = Duration::from_secs(2);
/// How long a storage node may be silent if none can.
pub(crate) const NEEDED_WITHIN: Duration = Duration::from_secs(20);
/// The least time that the other storage nodes get once enough have answered.
const STRAGGLE: Duration = Duration::from_millis(500);
/// How long a write goes on when other writes come first.
const RACE_FOR: Duration = Duration::from_secs(60);
/// The header of an answer that no quorum of servers has confirmed.
const UNCONFIRMED: &str = "tenure-unconfirmed";

/// The items of one service. Clones share their connections.
#[derive(Clone)]
pub struct Gateway {
    pub(crate) client: Client,
    pub(crate) copies: Copies,
    pub(crate) link: Arc<Link>,
    pub(crate) node_list: Arc<Mutex<NodeList>>,
    lacks_leader: Arc<AtomicBool>,
}

/// What the servers last said about the service. Reads use it while no server answers.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeList {
    kind: Option<ItemKind>,
    write_min: usize,
    pub(crate) peers: Vec<Peer>,
    /// The storage node in this process.
    pub(crate) own: Option<NodeId>,
}

/// What an item must be like for a write or a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The last writer wins.
    Any,
    /// It has no data.
    Absent,
    /// It has this version.
    Version(u64),
}

/// A version that the catalog has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Written {
    /// The name of the item.
    pub item: ItemName,
    /// It grows with each write.
    pub version: u64,
    /// The hash of the file, or of the repository's refs, as `b3sum --length 24` prints it.
    pub checksum: String,
    /// The size of one copy.
    pub bytes: u64,
    /// How many storage nodes are known to have it.
    pub copies: usize,
}

/// Where an item is, and where its next write goes.
pub(crate) struct Place {
    pub(crate) located: Located,
    pub(crate) id: Option<Id>,
    pub(crate) next: u64,
    pub(crate) fresh: Vec<Peer>,
    writable: Vec<Peer>,
}

type Answers<T> = JoinSet<(Peer, Result<T, Error>)>;

impl Gateway {
    pub(crate) fn new(client: Client, service: ServiceName) -> Self {
        Self {
            copies: client.copies(service),
            link: Arc::new(Link::new(client.credentials().cloned())),
            client,
            node_list: Arc::default(),
            lacks_leader: Arc::default(),
        }
    }

    /// Opens a service whose storage nodes have the driver `files` or `git`. This needs no quorum.
    ///
    /// # Errors
    /// No server answers, or the service keeps no copies. A retry is safe.
    pub async fn open(client: &Client, service: ServiceName) -> Result<Self, Error> {
        let gateway = Self::new(client.clone(), service);
        gateway
            .refresh(Consistency::ANY_AGE)
            .await
            .map(|()| gateway)
    }

    pub(crate) async fn refresh(&self, consistency: Consistency) -> Result<(), Error> {
        let service = self.copies.service();
        let now = self
            .client
            .discovery()
            .resolve(service, consistency)
            .await?;
        let Policy::Copies(policy) = now.service.policy else {
            return Err(ErrorKind::Invalid.of(format!("{service} is not of the kind copies")));
        };
        let peer = |it: &tenure_core::Instance| {
            let name = now
                .nodes
                .iter()
                .find(|node| node.id == it.node)?
                .name
                .to_string();
            Some(Peer {
                node: it.node,
                name,
                endpoint: it.endpoint.clone(),
            })
        };
        let holds = |kind: ItemKind| {
            let all = now.instances.iter();
            all.filter(|it| it.report.attributes.get(ItemKind::ATTRIBUTE) == Some(kind.word()))
                .count()
        };
        let mut node_list = lock(&self.node_list);
        node_list.kind = match holds(ItemKind::Files).cmp(&holds(ItemKind::Git)) {
            std::cmp::Ordering::Greater => Some(ItemKind::Files),
            std::cmp::Ordering::Equal => None,
            std::cmp::Ordering::Less => Some(ItemKind::Git),
        };
        node_list.write_min = usize::try_from(policy.write_min).unwrap_or(usize::MAX);
        node_list.peers = now.instances.iter().filter_map(peer).collect();
        Ok(())
    }

    /// What most of the service's storage nodes store. None if they have other drivers, or are evenly split.
    #[must_use]
    pub fn kind(&self) -> Option<ItemKind> {
        lock(&self.node_list).kind
    }

    /// Checks that the service stores this kind of item, and that the text is a name of one.
    pub(crate) fn name(&self, kind: ItemKind, text: &str) -> Result<ItemName, Error> {
        if self.kind() != Some(kind) {
            let (service, word) = (self.copies.service(), kind.word());
            return Err(ErrorKind::Invalid.of(format!("no storage node of {service} stores {word}: check the service, and the driver in its agents' files")));
        }
        kind.name(text)
    }

    fn place_in(&self, found: &Locations) -> Result<Option<Place>, Error> {
        let located = match found.items.first() {
            Some(Ok(located)) => located.clone(),
            Some(Err(ItemRefusal::NoSuchItem(_))) | None => return Ok(None),
            Some(Err(why)) => return Err(ErrorKind::Unavailable.of(why)),
        };
        let peer = |node: &NodeId| {
            let at = found.storage_nodes.get(node)?;
            let name = at
                .name
                .as_ref()
                .map_or_else(|| node.to_string(), ToString::to_string);
            Some(Peer {
                node: *node,
                name,
                endpoint: at.endpoint.clone()?,
            })
        };
        // A disk that was away during a restore may have versions that the catalog has lost.
        let era = found.header.revision.era().first_revision().0;
        Ok(Some(Place {
            id: Id::of(located.version, located.checksum),
            next: located.version.max(era).saturating_add(1),
            fresh: located.fresh.iter().filter_map(peer).collect(),
            writable: located.writable.iter().filter_map(peer).collect(),
            located,
        }))
    }

    pub(crate) async fn locate(&self, name: &ItemName) -> Result<Option<Place>, Error> {
        let names = std::slice::from_ref(name);
        self.place_in(
            &self
                .copies
                .locate(names, None, Consistency::Linearizable)
                .await?,
        )
    }

    /// Locates an item, and creates it if it has no data.
    pub(crate) async fn place(&self, name: &ItemName) -> Result<Place, Error> {
        if let Some(place) = self
            .locate(name)
            .await?
            .filter(|it| it.located.checksum.is_some())
        {
            return Ok(place);
        }
        let placed = self.place_in(&self.copies.place(&[PlaceItem::new(name.clone())]).await?)?;
        placed
            .ok_or_else(|| ErrorKind::Raced.of(format!("{name} was removed meanwhile: try again")))
    }

    /// Takes back the placement of an item whose first write has failed.
    pub(crate) async fn unplace(&self, name: &ItemName, place: &Place) {
        if place.located.checksum.is_none() {
            // A write that has taken effect has changed the version. Otherwise an empty record stays, which is harmless.
            let _stays = self
                .copies
                .remove(&[(name.clone(), place.located.version)])
                .await;
        }
    }

    /// The current file, or list of refs.
    pub(crate) async fn read(&self, name: &ItemName) -> Result<Response<Body>, Error> {
        self.ask_fresh(name, Step::Read, Body::empty).await
    }

    /// Sends a request to one fresh copy after another, until one answers.
    pub(crate) async fn ask_fresh(
        &self,
        name: &ItemName,
        step: impl Fn(Id) -> Step,
        mut body: impl FnMut() -> Body,
    ) -> Result<Response<Body>, Error> {
        let mut last = "all its storage nodes are lost".to_owned();
        // The copies may have moved since the first look.
        for within in [SPARE_WITHIN, NEEDED_WITHIN] {
            let (id, mut peers, is_confirmed) = self.find(name).await?;
            let own = lock(&self.node_list).own;
            peers.sort_by_key(|it| Some(it.node) != own);
            let ask = Ask::Item(name.clone(), step(id));
            for peer in &peers {
                last = match timeout(within, self.link.ask(peer, &ask, body())).await {
                    Ok(Ok(mut answer)) => {
                        if !is_confirmed {
                            answer
                                .headers_mut()
                                .insert(UNCONFIRMED, HeaderValue::from_static("no quorum"));
                        }
                        return Ok(answer);
                    }
                    Ok(Err(why)) if why.cause == ErrorKind::Denied => return Err(why),
                    Ok(Err(why)) => why.to_string(),
                    Err(_) => format!("storage node {} does not answer", peer.name),
                };
            }
        }
        Err(ErrorKind::Unavailable.of(format!("no fresh copy of {name} can be read: {last}")))
    }

    /// The version to read, its storage nodes, and whether a quorum of servers has confirmed it.
    async fn find(&self, name: &ItemName) -> Result<(Id, Vec<Peer>, bool), Error> {
        let within = if self.lacks_leader.load(Relaxed) {
            LEADER_AGAIN_WITHIN
        } else {
            LEADER_WITHIN
        };
        let names = std::slice::from_ref(name);
        let found = timeout(
            within,
            self.copies.locate(names, None, Consistency::Linearizable),
        )
        .await;
        let found = found
            .ok()
            .filter(|it| !it.as_ref().is_err_and(tenure_client::Error::is_retryable));
        self.lacks_leader.store(found.is_none(), Relaxed);
        if let Some(found) = found {
            let place = self
                .place_in(&found?)?
                .and_then(|it| Some((it.id?, it.fresh, true)));
            return place.ok_or_else(|| ErrorKind::Absent.of(format!("there is no item {name}")));
        }
        // Promise 7. Storage nodes commit before a write is answered, so the highest version among them is the best guess.
        let peers = lock(&self.node_list).peers.clone();
        let looks = self.ask_all(&peers, &Ask::Item(name.clone(), Step::Look), &Bytes::new());
        let (seen, _) = gather::<Id>(looks, 1, SPARE_WITHIN).await;
        let id = seen.iter().map(|it| it.1).max().ok_or_else(|| {
            ErrorKind::Unavailable.of(format!(
                "no quorum of servers answers, and no storage node that answers has {name}"
            ))
        })?;
        Ok((
            id,
            seen.into_iter()
                .filter(|it| it.1 == id)
                .map(|it| it.0)
                .collect(),
            false,
        ))
    }

    pub(crate) fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        peers: &[Peer],
        ask: &Ask,
        body: &Bytes,
    ) -> Answers<T> {
        peers
            .iter()
            .map(|it| self.ask_one(it, ask, body.clone().into()))
            .collect()
    }

    fn ask_one<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        ask: &Ask,
        body: Body,
    ) -> impl Future<Output = (Peer, Result<T, Error>)> + use<T> {
        let (link, peer, ask) = (self.link.clone(), peer.clone(), ask.clone());
        async move {
            let answer = link.call(&peer, &ask, body).await;
            (peer, answer)
        }
    }

    /// Writes a file, or with `push` a pack. Returns once the catalog has the write.
    pub(crate) async fn write(
        &self,
        name: &ItemName,
        data: &mut BodyDataStream,
        push: Option<&Push>,
        condition: Condition,
    ) -> Result<Written, Error> {
        let (place, write) = (self.place(name).await?, random()?);
        let written = async {
            condition.check(name, Some(&place))?;
            let uploaded = self.upload(name, write, &place, data).await?;
            self.decide(name, write, uploaded, push, condition).await
        };
        let written = written.await;
        let commit = Ask::Item(
            name.clone(),
            Step::Commit {
                write,
                id: written.as_ref().ok().map(|it| it.0.id),
            },
        );
        let commits = self.ask_all::<()>(&place.writable, &commit, &Bytes::new());
        gather(commits, written.as_ref().map_or(1, |it| it.1), SPARE_WITHIN).await;
        if written.is_err() {
            self.unplace(name, &place).await;
        }
        written.map(|(stored, copies)| Written::new(name, stored.id, stored.size, copies))
    }

    fn need(&self, name: &ItemName, have: usize, why: Option<Error>) -> Result<usize, Error> {
        let need = lock(&self.node_list).write_min.max(1);
        if have >= need {
            return Ok(need);
        }
        let lack = format!("a write of {name} needs {need} storage nodes, and {have} can take it");
        Err(match why {
            Some(why) if why.cause <= ErrorKind::Denied => why,
            Some(why) => why
                .cause
                .min(ErrorKind::Unavailable)
                .of(format!("{lack}; {why}")),
            None => ErrorKind::Unavailable.of(format!("{lack}; `tenure copies status` shows them")),
        })
    }

    /// Streams the data to all storage nodes. Returns those that have them, and the time that each later step may take.
    async fn upload(
        &self,
        name: &ItemName,
        write: u64,
        place: &Place,
        data: &mut BodyDataStream,
    ) -> Result<(Vec<Peer>, Duration), Error> {
        let need = self.need(name, place.writable.len(), None)?;
        let ask = Ask::Item(name.clone(), Step::Upload(place.attempt(write)));
        let (mut pipes, mut answers, mut bytes) = (Vec::new(), Answers::<()>::new(), 0);
        for peer in &place.writable {
            let (pipe, body) = stream::pipe();
            answers.spawn(self.ask_one(peer, &ask, body));
            pipes.push(pipe);
        }
        let time_limit = |open: usize| {
            if open > need {
                SPARE_WITHIN
            } else {
                NEEDED_WITHIN
            }
        };
        while pipes.len() >= need
            && let Some(chunk) = stream::next(data, IDLE_MAX).await?
        {
            bytes += chunk.len() as u64;
            for at in (0..pipes.len()).rev() {
                if !pipes[at].send(chunk.clone(), time_limit(pipes.len())).await {
                    pipes.remove(at);
                }
            }
        }
        // Too few pipes mean that the data are not at their end.
        for pipe in pipes.split_off(if pipes.len() >= need { 0 } else { pipes.len() }) {
            pipe.finish(NEEDED_WITHIN).await;
        }
        drop(pipes);
        // A disk syncs, and git indexes, at least a megabyte a second.
        let within = NEEDED_WITHIN + Duration::from_micros(bytes);
        let (done, why) = gather(answers, need, within).await;
        self.need(name, done.len(), why)?;
        Ok((done.into_iter().map(|it| it.0).collect(), within))
    }

    /// Stages the upload and reports it, until no other write comes first. Returns the version and its number of copies.
    async fn decide(
        &self,
        name: &ItemName,
        write: u64,
        (peers, within): (Vec<Peer>, Duration),
        push: Option<&Push>,
        condition: Condition,
    ) -> Result<(StoredVersion, usize), Error> {
        let (push, began) = (Bytes::from(serde_json::to_vec(&push)?), Instant::now());
        let mut pause = Duration::from_millis(10);
        loop {
            let place = self.place(name).await?;
            condition.check(name, Some(&place))?;
            let peers = Vec::from_iter(
                peers
                    .iter()
                    .filter(|it| place.writable.contains(it))
                    .cloned(),
            );
            let need = self.need(name, peers.len(), None)?;
            let ask = Ask::Item(name.clone(), Step::Stage(place.attempt(write)));
            let (done, why) = gather(self.ask_all(&peers, &ask, &push), need, within).await;
            match self.report(name, &place, done, why).await {
                // Only a report that certainly had no effect is refused so. One whose answer was lost is `Unavailable`.
                Err(why) if why.cause == ErrorKind::Raced && began.elapsed() < RACE_FOR => {}
                decided => return decided,
            }
            sleep(pause * (random()? % 100) as u32 / 100).await;
            pause = (pause * 2).min(Duration::from_millis(640));
        }
    }

    async fn report(
        &self,
        name: &ItemName,
        place: &Place,
        mut staged: Vec<(Peer, StoredVersion)>,
        why: Option<Error>,
    ) -> Result<(StoredVersion, usize), Error> {
        let mut votes = BTreeMap::<Id, usize>::new();
        staged
            .iter()
            .for_each(|it| *votes.entry(it.1.id).or_default() += 1);
        let most = votes.into_iter().max_by_key(|it| it.1).map(|it| it.0);
        staged.retain(|it| Some(it.1.id) == most);
        self.need(name, staged.len(), why)?;
        let stored = staged[0].1;
        let reported = Reported {
            item: name.clone(),
            replaces: place.located.version,
            version: stored.id.version,
            checksum: stored.id.checksum(),
            size: stored.size,
            storage_nodes: staged.iter().map(|it| it.0.node).collect(),
            directories: staged.iter().map(|it| it.1.directory).collect(),
        };
        match self.copies.report(&[reported]).await?.pop() {
            Some(Ok(accepted)) => Ok((stored, accepted.usable.into())),
            Some(Err(why @ ItemRefusal::TooFewCopies { .. })) => {
                Err(ErrorKind::Unavailable.of(why))
            }
            Some(Err(why @ ItemRefusal::ChecksumLength { .. })) => Err(ErrorKind::Invalid.of(why)),
            Some(Err(why)) => Err(ErrorKind::Raced.of(why)),
            None => Err(ErrorKind::Unavailable.of("the leader has not answered")),
        }
    }

    /// Removes an item. Its storage nodes delete their copies soon afterwards.
    ///
    /// # Errors
    /// [`ErrorKind::Absent`], [`ErrorKind::Unexpected`], or [`ErrorKind::Raced`] if a write came in between. A retry is safe.
    pub async fn remove(&self, name: &ItemName, condition: Condition) -> Result<(), Error> {
        let place = self.locate(name).await?;
        condition.check(name, place.as_ref())?;
        let place =
            place.ok_or_else(|| ErrorKind::Absent.of(format!("there is no item {name}")))?;
        match self
            .copies
            .remove(&[(name.clone(), place.located.version)])
            .await?
            .pop()
        {
            Some(Ok(()) | Err(ItemRefusal::NoSuchItem(_))) => Ok(()),
            Some(Err(why)) => Err(ErrorKind::Raced.of(why)),
            None => Err(ErrorKind::Unavailable.of("the leader has not answered")),
        }
    }
}

impl Place {
    fn attempt(&self, write: u64) -> Write {
        let source = self.fresh.first().map(|it| it.node);
        Write {
            write,
            base: self.id,
            source,
            version: self.next,
        }
    }
}

impl Condition {
    fn check(self, name: &ItemName, place: Option<&Place>) -> Result<(), Error> {
        let now = place
            .filter(|it| it.located.checksum.is_some())
            .map(|it| it.located.version);
        match (self, now) {
            (Self::Any, _) | (Self::Absent, None) => Ok(()),
            (Self::Version(wanted), Some(now)) if wanted == now => Ok(()),
            (_, Some(now)) => {
                Err(ErrorKind::Unexpected.of(format!("{name} exists, at version {now}")))
            }
            (_, None) => Err(ErrorKind::Unexpected.of(format!("there is no item {name}"))),
        }
    }
}

impl Written {
    pub(crate) fn new(name: &ItemName, id: Id, bytes: u64, copies: usize) -> Self {
        let checksum = id.hash();
        Self {
            item: name.clone(),
            version: id.version,
            checksum,
            bytes,
            copies,
        }
    }
}

/// Collects the answers of storage nodes, and the most telling error. Once `need` have answered, the others get as long again.
pub(crate) async fn gather<T: 'static>(
    mut answers: Answers<T>,
    need: usize,
    within: Duration,
) -> (Vec<(Peer, T)>, Option<Error>) {
    let (began, mut done, mut errors) = (Instant::now(), Vec::new(), Vec::<Error>::new());
    let mut until = began + within;
    while let Ok(Some(answer)) = timeout_at(until, answers.join_next()).await {
        match answer {
            Ok((peer, Ok(answer))) => done.push((peer, answer)),
            Ok((_, Err(why))) => errors.push(why),
            Err(why) => errors.push(ErrorKind::Unavailable.of(why)),
        }
        if done.len()
            + errors
                .iter()
                .filter(|it| it.cause == ErrorKind::Raced)
                .count()
            >= need
        {
            until = until.min(Instant::now() + began.elapsed().max(STRAGGLE));
        }
    }
    errors.extend(
        (!answers.is_empty()).then(|| ErrorKind::Unavailable.of("a storage node does not answer")),
    );
    (done, errors.into_iter().min_by_key(|it| it.cause))
}
