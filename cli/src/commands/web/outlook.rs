//! The outlook: the status, forecasts and receipts that the page shows. No watch carries these. So one task polls them
//! for all open pages of a caller.

use super::super::status::{self, served::is_served};
use super::rows::{Audience, Row, Rows};
use crate::{cluster::Cluster, exit::Failure, output::shape};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tenure_client::Consistency;
use tenure_core::{
    Epoch, Health, Kind, NodeRef, Receipt, Service, ServiceName, State, controller::Forecast,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// The base pause between two polls. The pause grows with the number of records, to spare a large cluster.
const REST: Duration = Duration::from_secs(1);
const REST_PER_RECORD: Duration = Duration::from_micros(300);
/// How many changes of primary the first view lists.
const RECENT: u32 = 6;

/// Keeps the outlook in `rows` up to date, until the future is dropped.
pub(super) async fn keep(cluster: &Cluster, rows: &watch::Sender<Rows>, news: &watch::Sender<()>) {
    let outlook = Outlook {
        cluster,
        rows,
        rest: Cell::new(REST),
    };
    // Reading the status waits for servers that do not answer. A separate loop keeps that from delaying the services.
    let of_status = async {
        let mut news = news.subscribe();
        while outlook.rested(&mut news).await {
            let status = status::read(cluster).await;
            let failed = status.as_ref().err().map(ToString::to_string);
            outlook.tell("failed", "status", &json!(failed));
            if let Ok(status) = status {
                outlook.tell("site", "status", &json!(status));
            }
        }
    };
    let of_services = async {
        let (mut news, mut began) = (news.subscribe(), BTreeMap::new());
        while outlook.rested(&mut news).await {
            let failed = outlook.services(&mut began).await.err();
            outlook.tell("failed", "outlook", &json!(failed.map(|it| it.sentence)));
        }
    };
    tokio::join!(of_status, of_services);
}

/// For each service: its epoch, and the receipt with which the epoch began.
type Began = BTreeMap<ServiceName, (Epoch, Option<Receipt>)>;

struct Outlook<'a> {
    cluster: &'a Cluster,
    rows: &'a watch::Sender<Rows>,
    rest: Cell<Duration>,
}

impl Outlook<'_> {
    /// Waits for the next round. Returns false when the feed has ended.
    async fn rested(&self, news: &mut watch::Receiver<()>) -> bool {
        let woken = timeout(self.rest.get(), news.changed()).await;
        // The change may be a failover, and requests would slow the leader down now. So wait a moment.
        sleep(self.rest.get() / 8).await;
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
            self.rows.send_modify(|rows| rows.put(row));
        }
    }

    async fn services(&self, began: &mut Began) -> Result<(), Failure> {
        let (admin, state) = (self.cluster.admin(), self.cluster.state(&[], &[]).await?);
        let records = u32::try_from(state.nodes().len() + state.instance_count());
        self.rest
            .set(REST + REST_PER_RECORD * records.unwrap_or(u32::MAX));
        let (_, recent) = admin.receipts(None, RECENT).await?;
        let recent: Vec<_> = recent
            .iter()
            .map(|it| shape::Receipt::new(&state, it))
            .collect();
        self.tell("site", "recent", &json!(recent));
        let instances = state.services().keys().flat_map(|it| state.instances(it));
        let failing = instances.filter(|it| state.health(it) == Health::Failing);
        let failing = failing.map(|it| json!([shape::node_name(&state, it.node), it.service]));
        self.tell("site", "failing", &failing.collect());
        let forecasts = self.forecasts(&state).await?;
        for (gone, _) in began.extract_if(.., |name, _| !state.services().contains_key(name)) {
            self.tell("outlook", gone.as_str(), &Value::Null);
        }
        for (name, service) in state.services() {
            let epoch = state.assignment(name).map_or(Epoch(0), |now| now.epoch);
            let known = began.entry(name.clone()).or_default();
            if known.0 != epoch {
                let (_, latest) = admin.receipts(Some(name), 1).await?;
                *known = (epoch, latest.into_iter().find(|it| it.epoch == epoch));
            }
            let mut summary = self.summary(&state, service, known.1.as_ref()).await?;
            summary["forecast"] = json!(forecasts.get(name));
            self.tell("outlook", name.as_str(), &summary);
        }
        Ok(())
    }

    async fn summary(
        &self,
        state: &State,
        service: &Service,
        began: Option<&Receipt>,
    ) -> Result<Value, Failure> {
        let (name, now) = (&service.name, state.assignment(&service.name));
        let healthy = state.instances(name).filter(|it| state.health(it).serves());
        let mut summary = json!({
            "instances": state.instances(name).count(),
            "healthy": healthy.count(),
            "epoch": now.map(|now| now.epoch),
            "serves": now.map(|now| is_served(state, now)),
            "has_agents": began.is_some() || has_agents(state, name),
            "since_ms": began.map(|it| it.stamp),
        });
        if service.kind() == Kind::Copies {
            let copies = self.cluster.client().copies(name.clone());
            let items = copies.status(Consistency::Linearizable).await?.summary;
            summary["items"] = items.items.into();
            summary["under_replicated"] = items.under_replicated.into();
            summary["unreadable"] = items.by_usable.get(&0).copied().unwrap_or(0).into();
        }
        Ok(summary)
    }

    /// What would happen to each service if the node of its primary were lost.
    async fn forecasts(
        &self,
        state: &State,
    ) -> Result<BTreeMap<ServiceName, shape::Forecast>, Failure> {
        let automatic = state.services().keys().filter(|it| has_agents(state, it));
        let primaries = automatic.filter_map(|name| Some(state.assignment(name)?.primary?.node));
        let (admin, mut all) = (self.cluster.admin(), BTreeMap::new());
        for node in primaries.collect::<BTreeSet<_>>() {
            for forecast in admin.what_if_lost(&NodeRef::Id(node)).await?.1 {
                // The facts differ in each poll, so every page would get every forecast again. Leave them out.
                let facts = Vec::new();
                let forecast = Forecast { facts, ..forecast };
                all.insert(
                    forecast.service.clone(),
                    shape::Forecast::new(state, &forecast),
                );
            }
        }
        Ok(all)
    }
}

/// Whether the service has agents. Only agents report a role.
fn has_agents(state: &State, service: &ServiceName) -> bool {
    state.instances(service).any(|it| it.report.role.is_some())
}
