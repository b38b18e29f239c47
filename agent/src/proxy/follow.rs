//! Keeps a proxy's routes up to date. Without news from the servers, the routes stay as they are.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_client::Client;
use tenure_core::records::{BarrierKind, InstanceRole};
use tenure_core::state::{Filter, RecordKind};
use tenure_core::values::{Digest, NodeName, ServiceName};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::routes::{Durability, Routes, View};
use super::saved::{self, SavedRoutes};
use super::servers::{Clients, with_each_client};
use crate::config::{AgentConfig, ProxyConfig};

/// How long new connections wait for a new primary to take writes. After that the proxy connects
/// them anyway. The primary may answer reads, or only its agent may be down.
const EARLY_FOR: Duration = Duration::from_secs(2);
/// A starting proxy uses the saved routes if no server answers within this time.
const SAVED_AFTER: Duration = Duration::from_secs(1);
/// The pause after the servers have refused the watch.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Longer than an election, and than a move to another server.
const STALE_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Follower {
    service: ServiceName,
    role: InstanceRole,
    node: NodeName,
    may_be_durable: bool,
    file: PathBuf,
    publish: watch::Sender<Routes>,
    age: Arc<Mutex<Option<Age>>>,
}

/// Tells how old the records of a mirror are.
type Age = Box<dyn Fn() -> Duration + Send + Sync>;

/// Whether a proxy has news from the servers.
pub(super) struct News {
    age: Arc<Mutex<Option<Age>>>,
}

impl News {
    pub(super) fn are_stale(&self) -> bool {
        self.age() >= STALE_AFTER
    }

    /// How long ago a server with a quorum has confirmed the routes.
    pub(super) fn age(&self) -> Duration {
        self.age.lock().as_ref().map_or(Duration::MAX, |age| age())
    }
}

impl Follower {
    pub(super) fn new(
        config: &AgentConfig,
        proxy: &ProxyConfig,
        publish: watch::Sender<Routes>,
    ) -> Self {
        let may_be_durable = proxy.may_be_durable();
        // A durable proxy must never load what a plain one has saved, not even one that listened at
        // the same address before.
        let kind = if may_be_durable { "durable" } else { "plain" };
        let mut address = Digest::new();
        address.update(proxy.listen.as_bytes());
        let name = format!("{}.{}.{kind}.{address}.json", proxy.service, proxy.role);
        Self {
            service: proxy.service.clone(),
            role: proxy.role,
            node: config.node.clone(),
            may_be_durable,
            file: config.proxy_dir.join(name),
            age: Arc::new(Mutex::new(None)),
            publish,
        }
    }

    pub(super) fn news(&self) -> News {
        News {
            age: self.age.clone(),
        }
    }

    /// Runs until its future is dropped.
    pub(super) async fn run(self, clients: Clients) {
        let routes = self.publish.subscribe();
        let loading = saved::load(&self.file, self.role);
        let mut saved = timeout(SAVED_AFTER, loading).await.ok().flatten();
        // The doubts also hold for the routes that the servers send. They alone are no news.
        self.publish.send_if_modified(|routes| {
            routes.claims = saved.as_ref().map_or_default(|saved| saved.claims.clone());
            routes.durability = saved.as_ref().and_then(Routes::borrowed).cloned();
            false
        });
        if let Some(last) = saved.take_if(|saved| saved.is_final) {
            self.publish.send_replace(last);
        }
        let following = with_each_client(clients, |client| self.follow(client));
        tokio::join!(following, self.keep_saved(routes, saved));
    }

    fn filter(&self) -> Filter {
        let mut filter = Filter {
            kinds: [
                RecordKind::Service,
                RecordKind::Assignment,
                RecordKind::Instance,
                RecordKind::Automation,
                RecordKind::Pause,
            ]
            .into(),
            services: [self.service.clone()].into(),
        };
        if self.role != InstanceRole::Primary {
            filter.kinds.extend([RecordKind::Node, RecordKind::Pin]);
        }
        filter
    }

    async fn follow(&self, client: Client) {
        let filter = self.filter();
        let watch = || {
            let mirror = client.mirror(&filter);
            *self.age.lock() = Some(Box::new(mirror.age()));
            mirror
        };
        let (service, mut mirror) = (&self.service, watch());
        let (mut routes, mut early_until) = (Routes::default(), Instant::now());
        let mut is_first = true;
        loop {
            let news = tokio::select! {
                records = mirror.next() => match records.map(|records| View { records, service }) {
                    Ok(view) if self.role != InstanceRole::Peer && view.is_recovering() => {
                        routes.forget_reports();
                        self.publish.send_if_modified(|current| {
                            current.forget_reports();
                            false
                        });
                        continue;
                    }
                    Ok(view) if self.publish.borrow().is_final && !view.has_primary() => continue,
                    view => view.map(|view| self.routes(&view)),
                },
                () = sleep_until(early_until), if routes.is_early => Ok(Routes { is_early: false, ..routes.clone() }),
            };
            match news {
                Ok(news) if news.epoch == routes.epoch => {
                    routes = Routes {
                        is_early: news.is_early && routes.is_early,
                        ..news
                    };
                }
                Ok(news) => (routes, early_until) = (news, Instant::now() + EARLY_FOR),
                Err(why) => {
                    tracing::warn!(%service, %why, "the proxy cannot get routing updates from the servers; it keeps \
                        trying, and keeps its last routes meanwhile. If this lasts, check that Tenure's servers are \
                        reachable");
                    sleep(RETRY_AFTER).await;
                    mirror = watch();
                    continue;
                }
            }
            // Publishing wakes every connection, so skip unchanged routes. Always publish the first
            // answer, or `keep_saved` would fall back to the saved routes.
            self.publish.send_if_modified(|current| {
                let routes = routes.clone().succeeding(current);
                log_durability(service, current, &routes);
                let is_news = std::mem::take(&mut is_first) || *current != routes;
                *current = routes;
                is_news
            });
        }
    }

    fn routes(&self, view: &View<'_>) -> Routes {
        let routes = view.routes(self.role, &self.node);
        if view.is_leaving() {
            return routes.after_leaving();
        }
        // Even if no write waits for a replica now: the proxy may not hear when that changes.
        if !self.may_be_durable || view.is_stateless() {
            return routes;
        }
        let driver = match view.barrier() {
            BarrierKind::None => return routes,
            BarrierKind::Driver(driver) => Some(driver.to_string()),
            // After a restore the log may name the primary before it has any report. The store is
            // still the same.
            BarrierKind::Unknown if self.publish.borrow().borrowed().is_some() => return routes,
            BarrierKind::Unknown => {
                let current = self.publish.borrow();
                current
                    .durability
                    .as_ref()
                    .map(|durability| durability.driver.clone())
            }
        };
        let Some(driver) = driver else {
            return Routes {
                lacks_barrier: !routes.groups.is_empty(),
                ..Routes::default()
            };
        };
        Routes {
            // A new connection waits for a barrier instead, which shows sooner that the primary is
            // ready.
            is_early: false,
            durability: Some(Durability {
                driver,
                instances: view
                    .members()
                    .map(|instance| instance.endpoint.clone())
                    .collect(),
                lent: None,
            }),
            ..routes
        }
    }

    /// Falls back to the saved routes if no server answers, and saves each change.
    async fn keep_saved(&self, mut routes: watch::Receiver<Routes>, saved: Option<Routes>) {
        if timeout(SAVED_AFTER, routes.changed()).await.is_err() {
            match saved {
                Some(saved) => drop(self.publish.send_replace(saved)),
                None => {
                    tracing::warn!(service = %self.service, "the proxy knows no instance yet, so clients have to wait \
                        until Tenure's servers send it routes. If this lasts, check that they are reachable")
                }
            }
        }
        let mut written = None;
        loop {
            let (file, now) = (
                self.file.clone(),
                SavedRoutes::of(&routes.borrow_and_update()),
            );
            if written.as_ref() != Some(&now) {
                let write = move || now.write(&file).map(|()| now);
                match tokio::task::spawn_blocking(write).await {
                    Ok(Ok(now)) => written = Some(now),
                    Ok(Err(why)) => {
                        written = None;
                        tracing::warn!(%why, "cannot save the proxy's routes for its next start. Clients are not \
                            affected now. Check the disk of its proxy_dir");
                    }
                    Err(_runtime_stops) => {}
                }
            }
            let _never_closed = routes.changed().await;
        }
    }
}

fn log_durability(service: &ServiceName, before: &Routes, now: &Routes) {
    match (before.durability.is_some(), now.durability.is_some()) {
        (false, true) => {
            tracing::info!(%service, "the proxy is durable now, so it delays replies until the writes are replicated")
        }
        (true, false) => {
            tracing::warn!(%service, "the proxy is no longer durable, because the service is leaving. It now passes \
                replies on before the writes are replicated, so a failover can lose them")
        }
        (true, true) | (false, false) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use tenure_core::records::{Assignment, Instance, Policy, PrimaryPolicy, Report, Service};
    use tenure_core::state::Record;
    use tenure_core::values::{Endpoint, Epoch, Incarnation, Member, NodeId, Note, Revision};

    use super::*;

    /// A plain proxy and a durable one for the same service.
    fn followers() -> [Follower; 2] {
        let text = "cluster = 'c'\nservers = ['s:1']\nnode = 'n'\nstate_dir = '/state'\n\
            [[proxies]]\nlisten = '127.0.0.1:1'\nservice = 'db'\nrole = 'primary'\ndurable = false\n\
            [[proxies]]\nlisten = '127.0.0.1:2'\nservice = 'db'\nrole = 'primary'\ndurable = true\n";
        let config = AgentConfig::parse(Path::new("agent.toml"), text).unwrap();
        [0, 1].map(|at| Follower::new(&config, &config.proxies[at], watch::Sender::default()))
    }

    /// The routes of a service whose primary is on node 1, and whose writes wait for no replica
    /// yet. Node 2 is in sync, and node 3 was dropped.
    fn routes(follower: &Follower, barrier: &BarrierKind) -> Routes {
        let (service, first) = (&follower.service, Revision(1));
        let instance = |node| {
            let mut report = Report::default();
            report.facts.barrier = barrier.clone();
            Record::Instance(Arc::new(Instance {
                service: service.clone(),
                node: NodeId(node),
                endpoint: Endpoint::new(&format!("n{node}:1")).unwrap(),
                preference: 100,
                report,
                reported_in: Incarnation(1),
                created: first,
                modified: first,
            }))
        };
        let all = [
            Record::Service(Arc::new(Service {
                name: service.clone(),
                policy: Policy::Primary(PrimaryPolicy::default()),
                created: first,
                modified: first,
            })),
            Record::Assignment(Arc::new(Assignment {
                primary: Some(Member {
                    node: NodeId(1),
                    incarnation: Incarnation(1),
                }),
                epoch: Epoch(1),
                in_sync: [NodeId(1), NodeId(2)].into(),
                ..Assignment::vacant(service.clone(), first)
            })),
        ];
        let all = all.into_iter().chain((1..=3).map(instance));
        let records: BTreeMap<_, _> = all.map(|record| (record.key(), record)).collect();
        follower.routes(&View {
            records: &records,
            service,
        })
    }

    #[test]
    fn two_proxies_of_one_service_save_their_routes_apart() {
        let [plain, durable] = followers();
        assert_ne!(plain.file, durable.file);
    }

    #[test]
    fn a_durable_proxy_that_does_not_know_its_barrier_has_no_target() {
        let [plain, durable] = followers();
        assert_eq!(routes(&plain, &BarrierKind::Unknown).groups.len(), 1);
        assert!(routes(&durable, &BarrierKind::Unknown).groups.is_empty());
    }

    #[test]
    fn a_durable_proxy_keeps_its_barrier_while_the_log_has_no_reports() {
        let [_, durable] = followers();
        let before = routes(&durable, &BarrierKind::Driver(Note::truncated("redis")));
        durable.publish.send_replace(before.clone());
        assert_eq!(routes(&durable, &BarrierKind::Unknown), before);
    }

    #[test]
    fn only_members_confirm_a_barrier() {
        let [_, durable] = followers();
        let routes = routes(&durable, &BarrierKind::Driver(Note::truncated("redis")));
        let instances = routes.durability.unwrap().instances;
        assert_eq!(
            instances.iter().map(Endpoint::as_str).collect::<Vec<_>>(),
            ["n1:1", "n2:1"]
        );
    }
}
