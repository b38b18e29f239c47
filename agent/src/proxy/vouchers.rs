//! Finds out whether each address of the routes still has the data that the log names, by the rule
//! of `core/src/failover/vouching.rs`.
//!
//! This runs beside the connections, and also for the replicas that could take over. So neither a
//! new connection nor a failover waits for a question.
//!
//! An instance's own agent always has a question of the proxy open, and answers it as soon as it
//! would no longer vouch. While that agent says nothing, the proxy watches the instance's port, and
//! asks the agents of the replicas. An agent that it cannot ask vouches through the log, but only
//! slowly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tenure_client::Client;
use tenure_client::pledge::{BarrierOffer, HELD_FOR, PledgeSender, VouchAnswer, VouchRequest};
use tenure_core::failover::vouching::{DataEvidence, Trust};
use tenure_core::values::{DataId, Endpoint, Epoch, ServiceName};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::claim::{Claim, Witness};
use super::follow::News;
use super::gate::Gate;
use super::routes::Routes;
use super::servers::Clients;
use crate::driver::net::{ConnectionError, knock};

/// The time for a knock at a port.
const KNOCK_WITHIN: Duration = Duration::from_millis(500);
/// The time for an agent's answer about its own instance.
const ANSWER_WITHIN: Duration = HELD_FOR.saturating_mul(2);
/// The time for an answer for which an agent logs in at two instances, perhaps after it has done so
/// for another proxy. If this ends too soon, the proxy serves what that agent was about to deny.
const COMPARED_WITHIN: Duration = Duration::from_secs(4);
/// How often an agent that cannot tell is asked again.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// The pause between two knocks, and the shortest one after an instance has closed a connection.
const KNOCK_EVERY: Duration = Duration::from_millis(100);
const KNOCK_PAUSE_MIN: Duration = Duration::from_millis(5);

/// Keeps the trust in the claims of one proxy's routes up to date.
pub(super) struct Vouchers {
    pub(super) cluster: String,
    pub(super) service: ServiceName,
    pub(super) routes: watch::Sender<Routes>,
    pub(super) news: News,
    pub(super) suspicion: Notify,
    /// The agents give their orders for it with their answers.
    pub(super) gate: Arc<Gate>,
    /// The latest word of the primary's agent on barriers.
    pub(super) offer: watch::Sender<BarrierOffer>,
}

/// What the questions are about. An answer is void once one of these has changed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Matter {
    target: Endpoint,
    data: Option<DataId>,
    reported_in: Option<Epoch>,
}

impl Matter {
    fn of((target, claim): (&Endpoint, &Claim)) -> Self {
        Self {
            target: target.clone(),
            data: claim.own.data,
            reported_in: claim.reported_in,
        }
    }

    fn is_of(&self, claim: &Claim) -> bool {
        self.data == claim.own.data && self.reported_in == claim.reported_in
    }
}

impl Vouchers {
    /// Runs until its future is dropped. Without a key it still watches the ports.
    pub(super) async fn run(self: Arc<Self>, mut clients: Clients) {
        loop {
            let client = clients.borrow_and_update().clone();
            let credentials = client.as_ref().and_then(Client::credentials).cloned();
            let asker = Arc::new(PledgeSender::with_credentials(credentials));
            tokio::select! {
                Ok(()) = clients.changed() => {}
                () = self.follow_claims(asker) => return,
            }
        }
    }

    async fn follow_claims(self: &Arc<Self>, asker: Arc<PledgeSender>) {
        let (mut routes, mut tasks) = (self.routes.subscribe(), JoinSet::new());
        let mut running = BTreeMap::<Matter, AbortHandle>::new();
        loop {
            let matters = {
                let routes = routes.borrow_and_update();
                // The saved claims come before any route, and may be outdated.
                let claims = routes.claims.iter().filter(|_| !routes.kept.is_empty());
                BTreeSet::from_iter(claims.map(Matter::of))
            };
            for (_, task) in running.extract_if(.., |matter, _| !matters.contains(matter)) {
                task.abort();
            }
            while tasks.try_join_next().is_some() {}
            for matter in matters {
                running.entry(matter.clone()).or_insert_with(|| {
                    let inquiry = Inquiry {
                        vouchers: self.clone(),
                        asker: asker.clone(),
                        matter,
                    };
                    tasks.spawn(inquiry.run())
                });
            }
            if routes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Notes that an instance has closed or refused a connection. If its process has ended, only a
    /// knock before its restart shows that.
    pub(super) fn suspect(&self) {
        self.suspicion.notify_waiters();
    }

    /// Changes the trust in an address. Only a real change wakes the connections.
    pub(super) fn update(&self, target: &Endpoint, change: impl FnOnce(&Claim) -> Trust) {
        self.routes.send_if_modified(|routes| {
            let Some(claim) = routes.claims.get_mut(target) else {
                return false;
            };
            let trust = change(claim);
            std::mem::replace(&mut claim.trust, trust) != trust
        });
    }
}

/// The questions about one address.
struct Inquiry {
    vouchers: Arc<Vouchers>,
    asker: Arc<PledgeSender>,
    matter: Matter,
}

impl Inquiry {
    async fn run(self) {
        let mut known = None;
        loop {
            let mut evidence = self.ask_own_agent(known).await;
            if evidence == DataEvidence::Unknown {
                evidence = tokio::select! {
                    evidence = self.until_own_agent_tells() => evidence,
                    never = self.without_own_agent() => match never {},
                };
            }
            self.note(|trust| trust.after(evidence));
            known = Some(evidence);
        }
    }

    async fn until_own_agent_tells(&self) -> DataEvidence {
        loop {
            let pause = sleep(ASK_EVERY);
            let evidence = self.ask_own_agent(Some(DataEvidence::Unknown)).await;
            if evidence != DataEvidence::Unknown {
                return evidence;
            }
            pause.await;
        }
    }

    /// Asks only while the port is open, so that no answer is older than the latest absence.
    async fn without_own_agent(&self) -> std::convert::Infallible {
        loop {
            while self.is_away().await {
                self.note(Trust::after_absence);
                sleep(KNOCK_EVERY).await;
            }
            tokio::select! {
                () = self.until_away() => self.note(Trust::after_absence),
                never = self.keep_asking_others() => match never {},
            }
        }
    }

    async fn until_away(&self) {
        loop {
            let suspicion = self.vouchers.suspicion.notified();
            if self.is_away().await {
                return;
            }
            sleep(KNOCK_PAUSE_MIN).await;
            let _due_anyway = timeout(KNOCK_EVERY, suspicion).await;
        }
    }

    /// One lost packet is no absence, and neither is a shortage on this machine.
    async fn is_away(&self) -> bool {
        for _ in 0..2 {
            match knock(&self.matter.target, Instant::now() + KNOCK_WITHIN).await {
                Ok(()) | Err(ConnectionError::Denied(_)) => return false,
                Err(ConnectionError::Timeout(_)) => {}
                Err(_) => return true,
            }
        }
        true
    }

    async fn keep_asking_others(&self) -> std::convert::Infallible {
        let mut reported_since = None;
        loop {
            let mut evidence = self.ask_replicas().await;
            let is_open = matches!(evidence, DataEvidence::Unknown | DataEvidence::Pending);
            if is_open && self.log_vouches(&mut reported_since) {
                evidence = DataEvidence::Vouches;
            }
            self.note(|trust| trust.after(evidence));
            sleep(ASK_EVERY).await;
        }
    }

    /// Whether a current log has called a doubted instance healthy for so long that its agent must
    /// have said so after the doubt began. That is the only word of an agent that is too old to be
    /// asked, or behind a firewall.
    fn log_vouches(&self, since: &mut Option<Instant>) -> bool {
        let (claim, news) = (self.claim(), &self.vouchers.news);
        let is_doubted = claim.trust != Trust::Served;
        let within = claim.revoked_within;
        let Some(within) = within.filter(|_| is_doubted && !news.are_stale()) else {
            *since = None;
            return false;
        };
        let lasted = since.get_or_insert_with(Instant::now).elapsed();
        lasted.saturating_sub(news.age()) >= Duration::from_millis(within.0)
    }

    async fn ask_own_agent(&self, known: Option<DataEvidence>) -> DataEvidence {
        let own = self.claim().own;
        let answer = self.ask(&own, None, known, ANSWER_WITHIN).await;
        self.vouchers
            .gate
            .obey(&self.matter.target, answer.gate.as_ref());
        let routes = self.vouchers.routes.borrow();
        if routes.kept.contains(&self.matter.target) && answer.barrier != BarrierOffer::Unknown {
            let offer = &self.vouchers.offer;
            offer.send_if_modified(|old| {
                std::mem::replace(old, answer.barrier.clone()) != answer.barrier
            });
        }
        answer.evidence
    }

    /// One voucher is enough, because a replica may have a write that the primary never had.
    async fn ask_replicas(&self) -> DataEvidence {
        let (claim, primary) = (self.claim(), Some(&self.matter.target));
        let ask = |replica| self.ask(replica, primary, None, COMPARED_WITHIN);
        let mut answers = FuturesUnordered::from_iter(claim.replicas.iter().map(ask));
        let mut result = DataEvidence::Unknown;
        while let Some(VouchAnswer { evidence, .. }) = answers.next().await {
            match evidence {
                DataEvidence::Vouches => return evidence,
                DataEvidence::Denies(_) => result = evidence,
                DataEvidence::Pending if result == DataEvidence::Unknown => result = evidence,
                DataEvidence::Pending | DataEvidence::Unknown => {}
            }
        }
        result
    }

    async fn ask(
        &self,
        witness: &Witness,
        primary: Option<&Endpoint>,
        known: Option<DataEvidence>,
        within: Duration,
    ) -> VouchAnswer {
        let Some(agent) = &witness.agent else {
            return VouchAnswer::UNKNOWN;
        };
        let request = VouchRequest {
            service: self.vouchers.service.clone(),
            data: witness.data,
            primary: primary.cloned(),
            known,
            gate: self
                .vouchers
                .gate
                .report(&self.matter.target)
                .filter(|_| primary.is_none()),
        };
        let cluster = &self.vouchers.cluster;
        self.asker.vouch(cluster, agent, request, within).await
    }

    fn claim(&self) -> Claim {
        let routes = self.vouchers.routes.borrow();
        let claim = routes.claims.get(&self.matter.target);
        claim.cloned().unwrap_or_default()
    }

    fn note(&self, change: impl FnOnce(Trust) -> Trust) {
        let matter = &self.matter;
        self.vouchers
            .update(&matter.target, |claim| match matter.is_of(claim) {
                true => change(claim.trust),
                false => claim.trust,
            });
    }
}
