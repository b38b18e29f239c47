//! Performs the script with real servers, each behind the real driver and the real reconciler.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tenure_agent::driver::shell::Driven;
use tenure_agent::driver::{InstanceAt, Journal};
use tenure_client::store::{
    Attempt, FenceKind, FenceResult, Goal, Next, Observation, Proof, Purpose, Reconciler, Repairs,
    Store, StoreError, StoreRequest, Upkeep, WriteAccess,
};
use tenure_core::values::{Endpoint, ServiceName};

use super::script::{Act, Request};
use super::{NODES, ProofSummary, Record};
use crate::Redis;
use crate::facts::{FENCED, Facts, Found};
use crate::plan::Step;
use crate::settings::Settings;
use crate::test_server::server::Server;

/// How long the real servers may take to get where the model is.
const BOUND: Duration = Duration::from_secs(20);
const ASK_EVERY: Duration = Duration::from_millis(10);

/// The servers start fenced, as the model's do. A ping would move a fenced primary's offset at a
/// random time.
const ARGUMENTS: [&str; 8] = [
    "--save",
    "",
    "--min-replicas-to-write",
    FENCED,
    "--min-replicas-max-lag",
    "3",
    "--repl-ping-replica-period",
    "3600",
];

pub(super) struct Real {
    nodes: Vec<RealNode>,
    writes: u64,
}

struct RealNode {
    reconciler: Reconciler,
    recording: Arc<Mutex<Recording>>,
    server: Server,
}

#[derive(Default)]
struct Recording {
    /// None if the latest observation has got no answer.
    facts: Option<Facts>,
    steps: Vec<Step>,
}

impl RealNode {
    fn start() -> Self {
        let server = Server::with(&ARGUMENTS);
        let instance = InstanceAt {
            service: ServiceName::new("redis-server").unwrap(),
            endpoint: Endpoint::new(&server.endpoint()).unwrap(),
            directory: server.path().join("agent"),
        };
        let settings = Settings::parse(&instance, toml::Table::new()).unwrap();
        let (journal, intents) = Journal::open(&instance);
        let recording = Arc::<Mutex<Recording>>::default();
        let recorded = Recorded {
            redis: Driven::new(Redis::new(instance, settings, journal)),
            recording: recording.clone(),
        };
        Self {
            reconciler: Reconciler::new(recorded).with_log(intents),
            recording,
            server,
        }
    }

    fn restart(&mut self, append_only: &str) {
        self.server.kill();
        self.server.add(&["--appendonly", append_only]);
        self.server.launch();
    }
}

impl Real {
    pub(super) async fn start() -> Self {
        let mut nodes = Vec::from(NODES.map(|_| RealNode::start()));
        for node in &mut nodes {
            node.reconciler.observe().await;
        }
        Self { nodes, writes: 0 }
    }

    fn node(&mut self, node: u64) -> &mut RealNode {
        &mut self.nodes[usize::try_from(node - 1).unwrap()]
    }

    /// Performs the act, and observes the servers until they are as expected or the time is over.
    pub(super) async fn perform(&mut self, act: &Act, expected: &Record) -> Record {
        for node in &self.nodes {
            node.recording.lock().unwrap().steps.clear();
        }
        let until = Instant::now() + BOUND;
        let proof = self.begin(act, until).await.as_ref().map(ProofSummary::of);
        loop {
            let seen = self.observe().await;
            let found = seen.map(|seen| Record::new(proof, &seen));
            if found.as_ref() == Some(expected) || Instant::now() >= until {
                return found.expect("every server answers");
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn begin(&mut self, act: &Act, until: Instant) -> Option<Proof> {
        match act {
            Act::Ask(node, request) => loop {
                match self.carry_out(*node, request).await {
                    Ok(proof) => return Some(proof),
                    Err(error) => assert!(Instant::now() < until, "{act:?}: {error}"),
                }
                tokio::time::sleep(ASK_EVERY).await;
            },
            Act::Refused(node, request) => return self.carry_out(*node, request).await.ok(),
            Act::Write(node) => {
                self.writes += 1;
                let key = self.writes.to_string();
                let mut client = self.node(*node).server.client();
                assert!(client.ask(&["SET", &key, "value"]).is("OK"));
                let replicas = client.info("connected_slaves");
                assert_eq!(
                    client.ask(&["WAIT", &replicas, "0"]).number().to_string(),
                    replicas
                );
            }
            Act::Restart(node) => {
                let node = self.node(*node);
                assert!(node.server.client().ask(&["SAVE"]).is("OK"));
                node.restart("no");
            }
            Act::RestartFromAof(node) => {
                let node = self.node(*node);
                let mut client = node.server.client();
                assert!(client.ask(&["CONFIG", "SET", "appendonly", "yes"]).is("OK"));
                let pending = ["aof_rewrite_scheduled", "aof_rewrite_in_progress"];
                while pending.iter().any(|field| client.info(field) != "0") {
                    assert!(
                        Instant::now() < until,
                        "Redis does not write its append-only file"
                    );
                    tokio::time::sleep(ASK_EVERY).await;
                }
                node.restart("yes");
            }
        }
        None
    }

    async fn carry_out(&mut self, node: u64, request: &Request) -> Result<Proof, StoreError> {
        let request = request.with(|node| {
            let server = &self.nodes[usize::try_from(node - 1).unwrap()].server;
            Endpoint::new(&server.endpoint()).unwrap()
        });
        self.node(node).reconciler.carry_out(request, None).await
    }

    async fn observe(&mut self) -> Option<Vec<(Facts, Vec<Step>)>> {
        let mut seen = Vec::new();
        for node in &mut self.nodes {
            node.reconciler.observe().await;
            let recording = node.recording.lock().unwrap();
            seen.push((recording.facts.clone()?, recording.steps.clone()));
        }
        Some(seen)
    }
}

/// The real driver, whose steps and observations are recorded.
struct Recorded {
    redis: Driven<Redis>,
    recording: Arc<Mutex<Recording>>,
}

impl Store for Recorded {
    type Facts = Found;
    type Step = Step;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Found, StoreError> {
        self.redis.read(purpose).await
    }

    fn plan(found: &Found, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        Driven::<Redis>::plan(found, goal, attempt)
    }

    async fn run(
        &mut self,
        step: &Step,
        found: &Found,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        self.recording.lock().unwrap().steps.push(step.clone());
        self.redis.run(step, found, access).await
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<FenceResult, StoreError> {
        self.redis.fence(kind, access).await
    }

    fn run_number(&self, found: &Found) -> u64 {
        self.redis.run_number(found)
    }

    fn report(&mut self, found: Found) -> Observation {
        self.recording.lock().unwrap().facts = found.running().cloned();
        self.redis.report(found)
    }

    fn repairs(found: &Found, upkeep: Upkeep<'_>) -> Repairs<Step> {
        Driven::<Redis>::repairs(found, upkeep)
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.redis.accept(request).await
    }

    fn concluded(&mut self, request: &StoreRequest, outcome: Result<Option<&Found>, &StoreError>) {
        self.redis.concluded(request, outcome);
    }
}
