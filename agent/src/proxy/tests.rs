//! A proxy with routes that the test sets, and the routes of some records.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::time::Duration;

use tenure_core::records::{Health, Instance, InstanceRole, Lifecycle, NodeRecord, Report};
use tenure_core::state::Record;
use tenure_core::values::{
    Attributes, Endpoint, Epoch, Incarnation, NodeId, NodeName, Note, Revision, ServiceName, Zone,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::*;
use crate::config::ProxyConfig;
use crate::driver::{
    Barrier, BarrierSource, Barriers, Caching, DriverFuture, Forward, Leftover, Opaque,
    PutBackError, Session, SessionActivity, Sessions, Unconfirmed,
};

const BOUND: Duration = Duration::from_secs(30);

struct Rig {
    address: SocketAddr,
    routes: watch::Sender<Routes>,
    proxy: Arc<Proxy>,
    /// The barriers that are under way.
    barriers: mpsc::UnboundedReceiver<Confirm>,
}

type Confirm = oneshot::Sender<Result<(), Unconfirmed>>;

/// A barrier that the test answers.
struct ByHand {
    sent: mpsc::UnboundedSender<Confirm>,
    new_session: fn() -> Box<dyn Session>,
}

impl Barrier for ByHand {
    fn confirm<'a>(&'a mut self, _: &'a [Endpoint]) -> DriverFuture<'a, Result<(), Unconfirmed>> {
        let (confirm, answer) = oneshot::channel();
        self.sent.send(confirm).unwrap();
        Box::pin(async { answer.await.unwrap_or(Err(Unconfirmed::Ended)) })
    }

    fn sessions(&self) -> Sessions {
        Box::new(self.new_session)
    }
}

fn opaque() -> Box<dyn Session> {
    Box::new(Opaque::default())
}

/// A session in which each request takes a job. Only an instance that greets with 2 takes one back.
struct Worker {
    turns: Opaque,
    caching: Caching,
}

fn worker(caching: Caching) -> Box<dyn Session> {
    let turns = Opaque::default();
    Box::new(Worker { turns, caching })
}

impl Session for Worker {
    fn forward(&mut self, requests: &mut [u8], how: Forward) -> usize {
        self.turns.forward(requests, how)
    }

    fn deliver(&mut self, replies: &[u8]) -> Option<Vec<u8>> {
        self.turns.deliver(replies)
    }

    fn activity(&self) -> SessionActivity {
        self.turns.activity()
    }

    fn is_followed(&self) -> bool {
        true
    }

    fn caching(&self) -> Caching {
        self.caching
    }

    fn leftover(&self, _: &[u8]) -> Leftover {
        Leftover::Job
    }

    fn put_back<'a>(
        &'a self,
        job: &'a [u8],
        instance: &'a mut TcpStream,
    ) -> DriverFuture<'a, Result<(), PutBackError>> {
        Box::pin(async {
            if instance.read_u8().await.unwrap() != 2 {
                return Err(PutBackError::Refused(ErrorKind::OutOfMemory.into()));
            }
            instance.write_all(job).await.unwrap();
            Ok(())
        })
    }
}

impl Rig {
    /// Starts a proxy with a limit of two connections.
    fn start(wait: Duration, targets: &[&Endpoint]) -> Self {
        Self::with_sessions(wait, targets, opaque)
    }

    fn with_sessions(
        wait: Duration,
        targets: &[&Endpoint],
        new_session: fn() -> Box<dyn Session>,
    ) -> Self {
        let config = ProxyConfig {
            publish: None,
            listen: "127.0.0.1:0".to_owned(),
            service: ServiceName::new("a").unwrap(),
            role: InstanceRole::Primary,
            wait,
            connections_max: 2,
            delay_refusals: true,
            durable: true,
            settings: toml::Table::new(),
        };
        let listener = Listener::bind(&config.listen).unwrap();
        let Listener::Tcp(tcp) = &listener else {
            panic!("not TCP")
        };
        let (sent, barriers) = mpsc::unbounded_channel();
        let by_hand: Barriers = Arc::new(move |_| {
            Box::new(ByHand {
                sent: sent.clone(),
                new_session,
            })
        });
        let routes = watch::Sender::default();
        let rig = Self {
            barriers,
            address: tcp.local_addr().unwrap(),
            proxy: Proxy::new(
                config,
                [("by-hand", BarrierSource::of(by_hand))].into(),
                routes.subscribe(),
                std::sync::Weak::new(),
                Arc::default(),
            ),
            routes,
        };
        rig.route(targets);
        tokio::spawn(rig.proxy.clone().serve(listener));
        rig
    }

    fn route(&self, targets: &[&Endpoint]) {
        let routes = Routes::to(targets.iter().map(|&target| vec![target.clone()]).collect());
        self.routes.send_replace(Routes {
            epoch: Some(Epoch(1)),
            ..routes
        });
    }

    fn make_durable(&self) {
        let (driver, instances) = ("by-hand".to_owned(), Vec::new());
        self.routes.send_modify(|current| {
            current.durability = Some(routes::Durability {
                driver,
                instances,
                lent: None,
            })
        });
    }

    async fn barrier(&mut self) -> Confirm {
        timeout(BOUND, self.barriers.recv()).await.unwrap().unwrap()
    }

    /// Confirms all barriers until the future is ready.
    async fn confirming<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        loop {
            tokio::select! {
                biased;
                output = &mut future => return output,
                barrier = self.barrier() => barrier.send(Ok(())).unwrap(),
            }
        }
    }

    /// A client of a durable proxy that has read its greeting.
    async fn greeted_client(&mut self) -> TcpStream {
        let mut client = self.client();
        assert_eq!(self.confirming(next(&mut client)).await, Ok(1));
        client
    }

    /// Connects without a yield, so that the proxy cannot reset the connection before this returns.
    fn client(&self) -> TcpStream {
        let stream = std::net::TcpStream::connect(self.address).unwrap();
        stream.set_nonblocking(true).unwrap();
        TcpStream::from_std(stream).unwrap()
    }
}

/// An instance that greets with its number, and then echoes.
async fn instance(number: u8) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::new(&listener.local_addr().unwrap().to_string()).unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                to.write_u8(number).await?;
                tokio::io::copy(&mut from, &mut to).await
            });
        }
    });
    endpoint
}

/// An instance whose part the test plays.
struct Played {
    listener: TcpListener,
    endpoint: Endpoint,
}

impl Played {
    async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::new(&listener.local_addr().unwrap().to_string()).unwrap();
        Self { listener, endpoint }
    }

    async fn greet(&self, number: u8) -> TcpStream {
        let (mut stream, _) = timeout(BOUND, self.listener.accept())
            .await
            .unwrap()
            .unwrap();
        stream.write_u8(number).await.unwrap();
        stream
    }
}

async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

async fn next(client: &mut TcpStream) -> Result<u8, ErrorKind> {
    timeout(BOUND, client.read_u8())
        .await
        .unwrap()
        .map_err(|why| why.kind())
}

#[tokio::test]
async fn a_move_resets_old_connections_and_new_ones_wait() {
    let rig = Rig::start(BOUND, &[&instance(1).await]);
    let mut old = rig.client();
    assert_eq!(next(&mut old).await, Ok(1));
    rig.route(&[]);
    assert_eq!(next(&mut old).await, Err(ErrorKind::ConnectionReset));
    let (mut new, _second, mut third) = (rig.client(), rig.client(), rig.client());
    assert_eq!(next(&mut third).await, Err(ErrorKind::ConnectionReset));
    rig.route(&[&Endpoint::new("127.0.0.1:1").unwrap(), &instance(2).await]);
    assert_eq!(next(&mut new).await, Ok(2));
    let counters = rig.proxy.counters.lock();
    assert_eq!(
        [counters.cut, counters.refused, counters.connections],
        [1, 1, 2]
    );
}

#[tokio::test]
async fn a_barrier_releases_only_what_was_read_before_it_and_in_its_epoch() {
    let mut rig = Rig::start(BOUND, &[&instance(1).await]);
    let mut plain = rig.client();
    assert_eq!(next(&mut plain).await, Ok(1));
    rig.make_durable();
    assert_eq!(next(&mut plain).await, Err(ErrorKind::ConnectionReset));

    let (mut early, mut late) = (rig.greeted_client().await, rig.greeted_client().await);
    early.write_u8(7).await.unwrap();
    let under_way = rig.barrier().await;
    late.write_u8(8).await.unwrap();
    // The same path, begun later. So the proxy has read the late answer by the time that this one
    // is back.
    let echo = Rig::start(BOUND, &[&instance(1).await]);
    assert_eq!(next(&mut echo.client()).await, Ok(1));
    assert!(early.try_read(&mut [0]).is_err(), "nothing is confirmed");
    under_way.send(Ok(())).unwrap();
    assert_eq!(next(&mut early).await, Ok(7));

    rig.barrier().await.send(Err(Unconfirmed::Ended)).unwrap();
    assert_eq!(next(&mut late).await, Err(ErrorKind::ConnectionReset));
    assert_eq!(next(&mut early).await, Err(ErrorKind::ConnectionReset));
    assert_eq!(rig.proxy.counters.lock().unconfirmed, 1);
    let _of_the_next_epoch = rig.greeted_client().await;
}

#[tokio::test]
async fn an_answer_waits_for_as_long_as_its_primary_keeps_its_role() {
    let why = String::new;
    for (error, outcome) in [
        (Unconfirmed::Lagging(why()), Ok(7)),
        (Unconfirmed::Silent(why()), Ok(7)),
        (Unconfirmed::Refused(why()), Err(ErrorKind::ConnectionReset)),
    ] {
        let mut rig = Rig::start(BOUND, &[&instance(1).await]);
        rig.make_durable();
        let mut client = rig.greeted_client().await;
        client.write_u8(7).await.unwrap();
        for _ in 0..3 {
            let barrier = rig.barrier().await;
            skip(BOUND * 2).await;
            barrier.send(Err(error.clone())).unwrap();
        }
        rig.barrier().await.send(Ok(())).unwrap();
        assert_eq!(next(&mut client).await, outcome, "{error:?}");
    }
}

#[tokio::test]
async fn a_draining_proxy_delivers_its_answers_first() {
    let mut rig = Rig::start(BOUND, &[&instance(1).await]);
    rig.make_durable();
    let (mut idle, mut waiting) = (rig.greeted_client().await, rig.greeted_client().await);
    waiting.write_u8(7).await.unwrap();
    let barrier = rig.barrier().await;
    tokio::join!(rig.proxy.drain(), async {
        assert_eq!(next(&mut idle).await, Err(ErrorKind::UnexpectedEof));
        barrier.send(Ok(())).unwrap();
        assert_eq!(next(&mut waiting).await, Ok(7));
        assert_eq!(next(&mut waiting).await, Err(ErrorKind::UnexpectedEof));
    });
}

#[tokio::test]
async fn the_wait_for_an_instance_is_bounded() {
    let rig = Rig::start(Duration::from_millis(10), &[]);
    assert_eq!(
        next(&mut rig.client()).await,
        Err(ErrorKind::ConnectionReset)
    );
    assert_eq!(rig.proxy.counters.lock().timed_out, 1);
}

#[tokio::test]
async fn a_client_that_ignores_the_close_of_its_instance_loses_its_place() {
    let closing = Played::new().await;
    let rig = Rig::start(BOUND, &[&closing.endpoint]);
    let mut idle = rig.client();
    drop(closing.listener.accept().await.unwrap());
    assert_eq!(next(&mut idle).await, Err(ErrorKind::UnexpectedEof));
    tokio::time::pause();
    tokio::time::sleep(BOUND * 2).await;
    assert_eq!(rig.proxy.counters.lock().connections, 0);
}

#[tokio::test]
async fn bytes_pass_unchanged_beside_a_client_that_never_reads() {
    let rig = Rig::start(BOUND, &[&instance(1).await]);
    let mut deaf = rig.client();
    tokio::spawn(async move { tokio::io::copy(&mut tokio::io::repeat(7), &mut deaf).await });
    let mut client = rig.client();
    assert_eq!(next(&mut client).await, Ok(1));
    // The data begin like a refusal. The role does not move, so the proxy must still deliver them.
    let mut sent = b"-READONLY ".to_vec();
    sent.extend(Vec::from_iter(0..251_u8).repeat(100_000));
    let ((mut from, mut to), mut echoed) = (client.split(), Vec::new());
    let send = async {
        to.write_all(&sent).await?;
        to.shutdown().await
    };
    let both = async { tokio::try_join!(send, from.read_to_end(&mut echoed)) };
    timeout(BOUND, both).await.unwrap().unwrap();
    assert!(sent == echoed);
}

#[tokio::test]
async fn clients_that_close_first_use_a_bounded_number_of_ports() {
    let instance = Played::new().await;
    let (rig, mut ports) = (Rig::start(BOUND, &[&instance.endpoint]), BTreeSet::new());
    for _ in 0..dialer::RESTING_PORTS * 2 {
        let mut client = rig.client();
        let mut served = instance.greet(1).await;
        ports.insert(served.peer_addr().unwrap().port());
        assert_eq!(next(&mut client).await, Ok(1));
        client.shutdown().await.unwrap();
        assert_eq!(next(&mut served).await, Err(ErrorKind::UnexpectedEof));
        drop(served);
        assert_eq!(next(&mut client).await, Err(ErrorKind::UnexpectedEof));
    }
    // Other programs take a few of the ports away.
    assert!(
        ports.len() < dialer::RESTING_PORTS * 3 / 2,
        "{}",
        ports.len()
    );
}

#[tokio::test]
async fn an_answered_connection_ends_without_keeping_its_port() {
    let instance = Played::new().await;
    let mut rig = Rig::with_sessions(BOUND, &[&instance.endpoint], || worker(Caching::No));
    rig.make_durable();
    let mut client = rig.client();
    let mut served = rig.confirming(instance.greet(1)).await;
    assert_eq!(rig.confirming(next(&mut client)).await, Ok(1));
    drop(client);
    assert_eq!(next(&mut served).await, Err(ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn the_request_of_a_client_that_closes_at_once_is_carried_out() {
    for ends_with_reset in [false, true] {
        let instance = Played::new().await;
        let mut rig = Rig::start(BOUND, &[&instance.endpoint]);
        rig.make_durable();
        let mut client = std::net::TcpStream::connect(rig.address).unwrap();
        std::io::Write::write_all(&mut client, &[7]).unwrap();
        if ends_with_reset {
            listener::reset(client.as_fd());
        }
        drop(client);
        let slow = rig.barrier().await;
        skip(BOUND / 2).await;
        slow.send(Ok(())).unwrap();
        let mut served = rig.confirming(instance.greet(1)).await;
        assert_eq!(rig.confirming(next(&mut served)).await, Ok(7));
    }
}

#[tokio::test]
async fn a_client_that_has_closed_its_side_gets_its_answer() {
    let mut rig = Rig::start(BOUND, &[&instance(1).await]);
    rig.make_durable();
    let mut client = rig.greeted_client().await;
    client.write_u8(7).await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(rig.confirming(next(&mut client)).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn only_a_recent_barrier_admits_a_connection_at_once() {
    let mut rig = Rig::start(BOUND, &[]);
    rig.make_durable();
    let sent;
    (sent, rig.barriers) = mpsc::unbounded_channel();
    let by_hand = || {
        Box::new(ByHand {
            sent: sent.clone(),
            new_session: opaque,
        }) as _
    };
    let commit = output_commit::OutputCommit::new(by_hand, rig.routes.subscribe(), None, BOUND);
    assert!(!commit.is_ready());
    rig.confirming(commit.pass()).await.unwrap();
    assert!(commit.is_ready());
    tokio::time::advance(Duration::from_secs(1)).await;
    assert!(!commit.is_ready());
    rig.confirming(commit.pass()).await.unwrap();
    commit.ask();
    rig.barrier().await.send(Err(Unconfirmed::Ended)).unwrap();
    commit.ended().await;
    assert!(!commit.is_ready());
}

#[tokio::test]
async fn a_job_is_kept_until_a_primary_takes_it_back() {
    let (full, roomy) = (Played::new().await, Played::new().await);
    let mut rig = Rig::with_sessions(BOUND, &[&full.endpoint], || worker(Caching::No));
    rig.make_durable();
    let mut client = rig.client();
    let mut served = rig.confirming(full.greet(1)).await;
    assert_eq!(rig.confirming(next(&mut client)).await, Ok(1));
    client.write_u8(7).await.unwrap();
    drop(client);
    assert_eq!(next(&mut served).await, Ok(7));
    assert_eq!(next(&mut served).await, Err(ErrorKind::UnexpectedEof));
    served.write_u8(42).await.unwrap();
    for _ in 0..50 {
        let mut refusing = rig.confirming(full.greet(1)).await;
        assert_eq!(next(&mut refusing).await, Err(ErrorKind::ConnectionReset));
        skip(Duration::from_secs(1)).await;
    }
    let _waits_until_after_the_move = rig.barrier().await;
    rig.route(&[&roomy.endpoint]);
    rig.make_durable();
    let mut taking = rig.confirming(roomy.greet(2)).await;
    assert_eq!(next(&mut taking).await, Ok(42));
}

#[tokio::test]
async fn a_proxy_that_is_cut_off_resets_the_idle_clients_that_may_cache() {
    type NewSession = fn() -> Box<dyn Session>;
    let cases: [(NewSession, _); 3] = [
        (|| worker(Caching::No), Ok(7)),
        (|| worker(Caching::Yes), Err(ErrorKind::ConnectionReset)),
        (opaque, Err(ErrorKind::ConnectionReset)),
    ];
    for (new_session, outcome) in cases {
        let instance = Played::new().await;
        let mut rig = Rig::with_sessions(BOUND, &[&instance.endpoint], new_session);
        rig.make_durable();
        let mut client = rig.client();
        let mut served = rig.confirming(instance.greet(1)).await;
        assert_eq!(rig.confirming(next(&mut client)).await, Ok(1));
        drop(instance);
        tokio::spawn(rig.proxy.clone().keep_testing());
        let unanswered = rig.barrier().await;
        skip(BOUND).await;
        let silent = Unconfirmed::Silent(String::new());
        unanswered.send(Err(silent)).unwrap();
        rig.barrier().await.send(Ok(())).unwrap();
        let _may_be_reset = served.write_u8(7).await;
        assert_eq!(rig.confirming(next(&mut client)).await, outcome);
    }
}

#[tokio::test]
async fn a_caching_worker_gets_its_job_after_a_long_stall() {
    let mut rig = Rig::with_sessions(BOUND, &[&instance(1).await], || worker(Caching::Yes));
    rig.make_durable();
    let mut client = rig.greeted_client().await;
    client.write_u8(7).await.unwrap();
    for _ in 0..2 {
        let unanswered = rig.barrier().await;
        skip(BOUND).await;
        let silent = Unconfirmed::Silent(String::new());
        unanswered.send(Err(silent)).unwrap();
    }
    assert_eq!(rig.confirming(next(&mut client)).await, Ok(7));
}

#[test]
fn a_primary_that_keeps_refusing_is_held_once() {
    let (blocker, start) = (refusal::RefusalDelay::default(), Instant::now());
    let at = |ms| start + Duration::from_millis(ms);
    for (epoch, now, until) in [
        (1, 0, Some(1_000)),
        (1, 900, Some(1_000)),
        (1, 1_000, None),
        (2, 2_000, Some(3_000)),
        (2, 62_000, Some(63_000)),
    ] {
        assert_eq!(blocker.until(Epoch(epoch), at(now)), until.map(at), "{now}");
    }
}

#[tokio::test]
async fn only_an_abandoned_socket_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let [used, file, left] =
        ["used", "file", "left"].map(|name| format!("{}/{name}", directory.path().display()));
    let _first = Listener::bind(&used).unwrap();
    std::fs::write(&file, "data").unwrap();
    let (kind, mode) = (rustix::fs::FileType::Socket, rustix::fs::Mode::RWXU);
    rustix::fs::mknodat(rustix::fs::CWD, &left, kind, mode, 0).unwrap();
    assert_eq!(
        [used, file, left].map(|path| Listener::bind(&path).is_ok()),
        [false, false, true]
    );
}

#[test]
fn the_nearest_healthy_peers_come_first_and_take_turns() {
    let service = &ServiceName::new("a").unwrap();
    let mut records = BTreeMap::new();
    for (id, zone, health, lifecycle) in [
        (1, "far", Health::Healthy, Lifecycle::Active),
        (2, "near", Health::Healthy, Lifecycle::Active),
        (3, "near", Health::Degraded, Lifecycle::Active),
        (4, "near", Health::Healthy, Lifecycle::Active),
        (5, "near", Health::Failing, Lifecycle::Active),
        (6, "near", Health::Healthy, Lifecycle::Draining),
    ] {
        let node = Record::Node(Arc::new(NodeRecord {
            id: NodeId(id),
            name: NodeName::new(&format!("n{id}")).unwrap(),
            zone: Zone::new(zone).ok(),
            labels: Attributes::default(),
            weight: 100,
            incarnation: Incarnation(1),
            lifecycle,
            reason: Note::default(),
            created: Revision(1),
            modified: Revision(1),
            replaced: None,
            proxies: None,
        }));
        let instance = Record::Instance(Arc::new(Instance {
            service: service.clone(),
            node: NodeId(id),
            endpoint: Endpoint::new(&format!("h:{id}")).unwrap(),
            preference: 100,
            report: Report {
                health,
                ..Report::default()
            },
            reported_in: Incarnation(1),
            created: Revision(1),
            modified: Revision(1),
        }));
        records.extend([node, instance].map(|record| (record.key(), record)));
    }
    let view = routes::View {
        records: &records,
        service,
    };
    let routes = view.routes(InstanceRole::Peer, &NodeName::new("n4").unwrap());
    let order = |number| Vec::from_iter(routes.targets(number).map(Endpoint::as_str));
    assert_eq!(order(0), ["h:4", "h:2", "h:3", "h:1"]);
    assert_eq!(order(1), ["h:4", "h:3", "h:2", "h:1"]);
    let kept = Vec::from_iter(routes.kept.iter().map(Endpoint::as_str));
    assert_eq!(kept, ["h:1", "h:2", "h:3", "h:4", "h:6"]);

    for record in records.values_mut() {
        if let Record::Instance(instance) = record {
            Arc::make_mut(instance).report.health = Health::Unknown;
        }
    }
    let view = routes::View {
        records: &records,
        service,
    };
    let routes = view.routes(InstanceRole::Peer, &NodeName::new("n4").unwrap());
    let tried = Vec::from_iter(routes.targets(0).map(Endpoint::as_str));
    assert_eq!(
        tried,
        ["h:4", "h:2", "h:3", "h:5", "h:1"],
        "none is known to serve"
    );
}
