//! Keeps a proxy's routes up to date. Without news from the servers, the routes stay as they are.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tenure_client::Client;
use tenure_core::{Filter, NodeName, RecordKind, Role, ServiceName};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::routes::{Durability, Routes, View};
use crate::config::{Config, ProxyConfig};

/// How long new connections wait for a new primary to take writes. After that the proxy connects them anyway. The
/// primary may answer reads, or only its agent may be down.
const EARLY_FOR: Duration = Duration::from_secs(2);
/// A starting agent uses the saved routes if no server answers within this time.
const SAVED_AFTER: Duration = Duration::from_secs(1);
/// The pause after the servers have refused the watch.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The version of the saved routes.
const VERSION: u32 = 3;

pub(super) struct Follower {
    service: ServiceName,
    role: Role,
    node: NodeName,
    may_be_durable: bool,
    file: PathBuf,
    publish: watch::Sender<Routes>,
}

impl Follower {
    pub(super) fn new(
        config: &Config,
        proxy: &ProxyConfig,
        publish: watch::Sender<Routes>,
    ) -> Self {
        let name = format!("{}.{}.json", proxy.service, proxy.role);
        Self {
            service: proxy.service.clone(),
            role: proxy.role,
            node: config.node.clone(),
            may_be_durable: proxy.durable && proxy.role == Role::Primary,
            file: config.state_dir.join("proxies").join(name),
            publish,
        }
    }

    /// Runs until its future is dropped.
    pub(super) async fn run(self, client: Client) {
        let routes = self.publish.subscribe();
        tokio::join!(self.follow(&client), self.keep_saved(routes));
    }

    async fn follow(&self, client: &Client) {
        let mut filter = Filter {
            kinds: [
                RecordKind::Service,
                RecordKind::Assignment,
                RecordKind::Instance,
            ]
            .into(),
            services: [self.service.clone()].into(),
        };
        if self.role != Role::Primary {
            filter.kinds.extend([RecordKind::Node, RecordKind::Pin]);
        }
        let (service, mut mirror) = (&self.service, client.mirror(&filter));
        let (mut routes, mut early_until) = (Routes::default(), Instant::now());
        let mut is_first = true;
        loop {
            let news = tokio::select! {
                records = mirror.next() => match records.map(|records| View { records, service }) {
                    Ok(view) if self.role != Role::Peer && view.is_recovering() => continue,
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
                    tracing::warn!(%service, %why, "a proxy cannot watch its service");
                    sleep(RETRY_AFTER).await;
                    mirror = client.mirror(&filter);
                    continue;
                }
            }
            match (
                self.publish.borrow().durability.is_some(),
                routes.durability.is_some(),
            ) {
                (false, true) => tracing::info!(%service, "a proxy is durable now"),
                (true, false) => {
                    tracing::warn!(%service, "a proxy is no longer durable: the policy has changed")
                }
                (true, true) | (false, false) => {}
            }
            // Publishing wakes every connection, so skip unchanged routes. Always publish the first answer, or
            // `keep_saved` would fall back to the saved routes.
            if std::mem::take(&mut is_first) || *self.publish.borrow() != routes {
                self.publish.send_replace(routes.clone());
            }
        }
    }

    fn routes(&self, view: &View<'_>) -> Routes {
        let mut routes = view.routes(self.role, &self.node);
        let acks = view.replicas_needed();
        // An agent that has just started reports no attributes. That must not let answers pass.
        let known = self.publish.borrow().durability.clone();
        let driver = view
            .barrier()
            .map(str::to_owned)
            .or(known.map(|it| it.driver));
        if let Some(driver) = driver.filter(|_| self.may_be_durable && acks > 0) {
            // A new connection waits for a barrier instead, which shows sooner that the primary is ready.
            routes.is_early = false;
            let instances = view.instances().map(|it| it.endpoint.clone()).collect();
            routes.durability = Some(Durability {
                driver,
                acks,
                instances,
            });
        }
        routes
    }

    /// Saves the routes. Otherwise an agent that restarts while all servers are down would cut its clients off.
    /// An outdated route is safe, because a former primary is fenced.
    async fn keep_saved(&self, mut routes: watch::Receiver<Routes>) {
        if tokio::time::timeout(SAVED_AFTER, routes.changed())
            .await
            .is_err()
        {
            let bytes = tokio::fs::read(&self.file).await.unwrap_or_default();
            match serde_json::from_slice(&bytes) {
                Ok((VERSION, groups, durability)) if !routes.borrow().has_changed() => {
                    let durability = Option::filter(durability, |_| self.may_be_durable);
                    self.publish.send_replace(Routes {
                        durability,
                        ..Routes::to(groups)
                    });
                }
                Ok(_) | Err(_) => {
                    tracing::warn!(service = %self.service, "a proxy knows no instance yet")
                }
            }
        }
        loop {
            let (file, now) = (self.file.clone(), routes.borrow_and_update().clone());
            if let Ok(Err(why)) = tokio::task::spawn_blocking(move || save(&file, &now)).await {
                tracing::warn!(%why, "cannot save the routes of a proxy");
            }
            let _never_closed = routes.changed().await;
        }
    }
}

/// The file is only a hint, so it needs no sync. The reader ignores a damaged one.
fn save(file: &Path, routes: &Routes) -> std::io::Result<()> {
    crate::driver::store::create_private_folder(file.parent().unwrap_or(file))?;
    std::fs::write(
        file,
        serde_json::to_vec(&(VERSION, &routes.groups, &routes.durability))?,
    )
}
