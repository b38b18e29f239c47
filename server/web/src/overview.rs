//! The overview: the health, forecasts and receipts that the web UI shows. No watch carries these.
//! So one task polls them for all open pages of a caller.

use crate::rows::{Audience, Row, Rows};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tenure_client::{
    Error,
    ops::{ForecastView, Ops, OpsError, ReceiptView, node_name},
};
use tenure_core::failover::decision::{Fact, ReplicaState};
use tenure_core::health::Forecast;
use tenure_core::records::{Health, NodeRef, Receipt, Service, ServiceKind};
use tenure_core::state::{Record, State};
use tenure_core::values::{Epoch, NodeName, ServiceName};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// The base pause between two polls. The pause grows with the number of records, to spare a large
/// cluster.
const REST: Duration = Duration::from_secs(1);
const REST_PER_RECORD: Duration = Duration::from_micros(300);
/// How many changes of primary the first view lists.
const RECENT: u32 = 6;

/// Keeps the overview in `rows` up to date, until the future is dropped.
pub(super) async fn keep(ops: &Ops, rows: &watch::Sender<Rows>, news: &watch::Sender<()>) {
    let overview = Overview {
        ops,
        rows,
        rest: Mutex::new(REST),
    };
    // Reading the status waits for servers that do not answer. A separate loop keeps that from
    // delaying the services.
    let of_status = async {
        let mut news = news.subscribe();
        while overview.rested(&mut news).await {
            let status = ops.status().await;
            let failed = status.as_ref().err().map(ToString::to_string);
            overview.tell("failed", "status", &json!(failed));
            if let Ok(status) = status {
                // The web UI has the primaries from its watch.
                let mut status = status;
                status.primaries.clear();
                overview.tell("deployment", "status", &json!(status));
            }
        }
    };
    let of_services = async {
        let (mut news, mut began) = (news.subscribe(), BTreeMap::new());
        while overview.rested(&mut news).await {
            let failed = overview.services(&mut began).await.err();
            overview.tell(
                "failed",
                "overview",
                &json!(failed.map(|error| OpsError::from(error).message)),
            );
        }
    };
    tokio::join!(of_status, of_services);
}

/// For each service: its epoch, and its latest receipt.
type Began = BTreeMap<ServiceName, (Epoch, Option<Receipt>)>;

struct Overview<'a> {
    ops: &'a Ops,
    rows: &'a watch::Sender<Rows>,
    rest: Mutex<Duration>,
}

impl Overview<'_> {
    /// Waits for the next round. Returns false when the feed has ended.
    async fn rested(&self, news: &mut watch::Receiver<()>) -> bool {
        let rest = *self.rest.lock();
        let woken = timeout(rest, news.changed()).await;
        // The change may be a failover, and requests would slow the leader down now. So wait a
        // moment.
        sleep(rest / 8).await;
        news.mark_unchanged();
        !matches!(woken, Ok(Err(_)))
    }

    fn tell(&self, kind: &str, key: &str, record: &Value) {
        let row = Row {
            key: format!("{kind} {key}"),
            audience: Audience::NoOthers,
            json: json!({ "kind": kind, "key": key, "record": record }).to_string(),
            is_removed: record.is_null(),
        };
        if !self.rows.borrow().has(&row) {
            self.rows.send_modify(|rows| {
                rows.put(row);
                rows.announce();
            });
        }
    }

    async fn services(&self, began: &mut Began) -> Result<(), Error> {
        let (admin, mut state) = (self.ops.client().admin(), self.ops.state(&[], &[]).await?);
        let records = u32::try_from(state.nodes().len() + state.instance_count());
        *self.rest.lock() = REST + REST_PER_RECORD * records.unwrap_or(u32::MAX);
        let (_, recent) = admin.receipts(None, RECENT).await?;
        let recent: Vec<_> = recent
            .into_iter()
            .map(|receipt| ReceiptView::new(&state, receipt))
            .collect();
        self.tell("deployment", "recent", &json!(recent));
        let instances = state
            .services()
            .keys()
            .flat_map(|service| state.instances(service));
        let failing = instances.filter(|instance| state.health(instance) == Health::Failing);
        let failing =
            failing.map(|instance| json!([node_name(&state, instance.node), instance.service]));
        self.tell("deployment", "failing", &failing.collect());
        for (gone, _) in began.extract_if(.., |name, _| !state.services().contains_key(name)) {
            self.tell("overview", gone.as_str(), &Value::Null);
        }
        for name in state.services().clone().keys() {
            let epoch = state.assignment(name).map_or(Epoch(0), |now| now.epoch);
            let known = began.entry(name.clone()).or_default();
            if known.0 != epoch {
                let (_, latest) = admin.receipts(Some(name), 1).await?;
                *known = (epoch, latest.into_iter().next());
            }
            // Without its receipt, a service whose agents report no role would look like one
            // without agents.
            if let Some(receipt) = &known.1 {
                state.put(Record::Receipt(receipt.clone().into()));
            }
        }
        let mut forecasts = self.forecasts(&state).await?;
        for (name, service) in state.services() {
            let mut summary = self.summary(&state, service).await?;
            summary["forecast"] = Value::Null;
            if let Some(mut forecast) = forecasts.remove(name) {
                // The facts differ in each poll, so every page would get every forecast again.
                // Leave them out.
                let facts = std::mem::take(&mut forecast.facts);
                summary["in_sync"] = json!(in_sync(facts));
                summary["forecast"] = json!(ForecastView::new(&state, forecast));
            }
            self.tell("overview", name.as_str(), &summary);
        }
        Ok(())
    }

    async fn summary(&self, state: &State, service: &Service) -> Result<Value, Error> {
        let (name, now) = (&service.name, state.assignment(&service.name));
        let healthy = state
            .instances(name)
            .filter(|instance| state.health(instance).serves());
        let began = now.and_then(|now| state.receipt(name, now.epoch));
        let mut summary = json!({
            "instances": state.instances(name).count(),
            "healthy": healthy.count(),
            "epoch": now.map(|now| now.epoch),
            "confirmed": now.map(|_| state.has_confirmed_primary(name)),
            "has_agents": state.is_kept_by_agents(name),
            "since_ms": began.map(|receipt| receipt.stamp),
        });
        if service.kind() == ServiceKind::Copies {
            let items = self.ops.copies(name).await?.summary;
            summary["items"] = items.items.into();
            summary["under_replicated"] = items.under_replicated.into();
        }
        Ok(summary)
    }

    /// What would happen to each service if the node of its primary were lost.
    async fn forecasts(&self, state: &State) -> Result<BTreeMap<ServiceName, Forecast>, Error> {
        let automatic = state
            .services()
            .keys()
            .filter(|service| state.is_kept_by_agents(service));
        let primary_of = |name: &ServiceName| Some(state.assignment(name)?.primary?.node);
        let primaries = automatic.filter_map(primary_of);
        let (admin, mut all) = (self.ops.client().admin(), BTreeMap::new());
        for node in primaries.collect::<BTreeSet<_>>() {
            // The node may also be a replica of other services, whose forecasts are about another
            // loss.
            let is_its_own = |forecast: &Forecast| primary_of(&forecast.service) == Some(node);
            let (_, forecasts) = admin.what_if_lost(&NodeRef::Id(node)).await?;
            for forecast in forecasts.into_iter().filter(is_its_own) {
                all.insert(forecast.service.clone(), forecast);
            }
        }
        Ok(all)
    }
}

/// The replicas that the leader counts as in sync now.
fn in_sync(facts: Vec<Fact>) -> Vec<NodeName> {
    let node = |fact| {
        let Fact::Replica(replica) = fact else {
            return None;
        };
        (replica.state == ReplicaState::InSync).then_some(replica.node)
    };
    facts.into_iter().filter_map(node).collect()
}
