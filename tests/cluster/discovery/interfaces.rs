//! The ports of the peers that take requests, by each of Tenure's own interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tenure_client::{Balance, BalanceOptions};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::fleet::Fleet;
use crate::ports::rig::dig;

pub type Ports = BTreeSet<u16>;

pub async fn json(address: SocketAddr, path: &str) -> Value {
    let answer = testkit::http::get(address, path).await;
    answer.map_or_default(|answer| serde_json::from_str(answer.body()).unwrap_or_default())
}

/// The last number of an address, or the number itself.
pub fn port(text: &str) -> u16 {
    let last = text.trim_matches('"').rsplit(':').next();
    last.and_then(|last| last.parse().ok()).unwrap_or(0)
}

/// The ports at `pointer` in those elements of a list that `is_wanted`.
pub fn ports_in(list: &Value, pointer: &str, is_wanted: impl Fn(&Value) -> bool) -> Ports {
    let wanted = list
        .as_array()
        .into_iter()
        .flatten()
        .filter(|one| is_wanted(one));
    wanted
        .filter_map(|one| Some(port(&one.pointer(pointer)?.to_string())))
        .collect()
}

/// The peers that answer this many requests to a balancer. A failed request counts as the port 0.
pub async fn reached_through(balancer: SocketAddr, requests: usize) -> Ports {
    let mut ports = Ports::new();
    for _ in 0..requests {
        let answer = testkit::http::get(balancer, "/").await;
        ports.insert(answer.map_or(0, |answer| port(answer.body())));
    }
    ports
}

pub struct Interfaces {
    balance: Balance,
    /// The instances that `/v1/watch` has sent, by their keys.
    watched: Arc<Mutex<BTreeMap<String, Value>>>,
}

impl Interfaces {
    pub async fn open(fleet: &Fleet) -> Self {
        let balance = fleet
            .cluster
            .client()
            .balance("web", BalanceOptions::default());
        let mut stream = TcpStream::connect(fleet.cluster.apis()[2])
            .await
            .expect("a server");
        let request = b"GET /v1/watch?service=web HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n";
        stream.write_all(request).await.expect("sent");
        let watched = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let (mut lines, records) = (BufReader::new(stream).lines(), watched.clone());
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let data = line.strip_prefix("data: ").unwrap_or_default();
                let event: Value = serde_json::from_str(data).unwrap_or_default();
                if event["kind"] == "instance" {
                    records
                        .lock()
                        .insert(event["key"].to_string(), event["record"].clone());
                }
            }
        });
        Self {
            balance: balance.await.expect("the peers"),
            watched,
        }
    }

    /// The answer of each interface. They ask different servers.
    pub async fn answers(&self, fleet: &Fleet) -> Vec<(&'static str, Ports)> {
        let takes_requests = |instance: &Value| instance["takes_requests"] == true;
        let records = dig(
            fleet.dns[0],
            "+short +bufsize=8192 +ignore web.service.tenure SRV",
        );
        let api = fleet.cluster.apis()[1];
        let service = json(api, "/v1/services/web").await;
        let consul = json(fleet.consul[1], "/v1/health/service/web?passing").await;
        let watched: Value = self.watched.lock().values().cloned().collect();
        let endpoints = self.balance.endpoints();
        let mut answers = vec![
            (
                "DNS",
                records
                    .split_whitespace()
                    .skip(2)
                    .step_by(4)
                    .map(port)
                    .collect(),
            ),
            (
                "HTTP",
                ports_in(&service["instances"], "/endpoint", takes_requests),
            ),
            ("the watch", ports_in(&watched, "/endpoint", takes_requests)),
            ("Consul's API", ports_in(&consul, "/Service/Port", |_| true)),
            (
                "the library",
                endpoints.iter().map(|at| port(at.as_str())).collect(),
            ),
        ];
        // A summary names only the first instances.
        if fleet.backends.len() <= 16 {
            let summary = &json(api, "/v1/status").await["summaries"][0];
            let mut by_node = Vec::new();
            for peer in 0..fleet.backends.len() {
                let node = json(api, &format!("/v1/nodes/db-{peer}")).await;
                by_node.extend(ports_in(&node["instances"], "/endpoint", takes_requests));
            }
            let instances = summary["instances"].as_array().into_iter().flatten();
            let serving = instances.filter(|instance| instance["duty"] == "serving");
            let peers =
                serving.filter_map(|one| one["node"].as_str()?.strip_prefix("db-")?.parse().ok());
            answers.push(("the status", fleet.ports(peers)));
            answers.push(("each node's record", by_node.into_iter().collect()));
        }
        // Without a route, the proxy would let each request wait.
        if !endpoints.is_empty() {
            let reached = reached_through(fleet.front.1, 2 * fleet.backends.len());
            answers.push(("the proxy", reached.await));
        }
        answers
    }

    /// Waits until every interface gives this answer.
    pub async fn agree_on(&self, fleet: &Fleet, wanted: &Ports, what: &str) {
        let look = async || {
            let mut answers = self.answers(fleet).await;
            answers.retain(|(_, ports)| ports != wanted);
            answers
                .is_empty()
                .then_some(())
                .ok_or(format!("{wanted:?}, but {answers:?}"))
        };
        let agreed = crate::ports::rig::WAIT.until(what, look).await;
        agreed.unwrap_or_else(|why| panic!("{why}"));
    }
}
