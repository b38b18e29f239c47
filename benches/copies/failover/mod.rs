//! Measures whether a repair delays a failover of Redis. The first failovers run without items.
//! Later ones alternate between no repair and the repair of a lost node.

mod report;
mod round;
mod stores;

use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use tenure_benches::group::Group;
use testkit::failover::network::Host;
use testkit::redis::Redis;
use testkit::site::NODES;
use testkit::site::launcher::Launcher;
use testkit::site::processes::Site;
use testkit::wait::Wait;

use self::report::Column;
use self::round::{Scene, When};
use self::stores::Stores;
use crate::cluster::Cluster;
use crate::error::BenchError;
use crate::load::{self, SERVICE};
use crate::say;

/// The settings of the failover measurement.
pub struct Wanted<'a> {
    pub tenure: &'a Path,
    pub redis_server: &'a Path,
    pub dir: &'a Path,
    /// Where agents keep their state.
    pub agents: &'a Path,
    pub items: u64,
    pub nodes: u64,
    pub rounds: u32,
    /// How long a node takes to complete an order.
    pub fetch: Duration,
}

/// The distance between the ids of successive lost nodes, so that their zones differ.
const STRIDE: u64 = 7;

impl Wanted<'_> {
    /// The conditions to measure, one for each column of the report. The first has no repair.
    fn columns(&self) -> Vec<Column> {
        let at_once = Duration::ZERO;
        vec![
            Column::new("items, nothing to repair", When::Quiet, self.fetch),
            Column::new("killed during a repair", When::Amid, self.fetch),
            Column::new("the same, all fetched at once", When::Amid, at_once),
            Column::new("killed when a lease expires", When::Due, self.fetch),
        ]
    }

    fn node(&self, round: u32) -> u64 {
        1 + u64::from(round) * STRIDE % self.nodes.max(1)
    }
}

pub async fn run(wanted: &Wanted<'_>) -> Result<(), BenchError> {
    let data = folder(wanted.dir)?;
    let group = watch_over(&data)?;
    let agents = folder(wanted.agents)?;
    let _removes_it = watch_over(&agents)?;
    let mut scene = begin(wanted, data.path(), agents.path(), group.id()).await?;
    let mut empty = Column::new("no items", When::Quiet, wanted.fetch);
    for round in 0..wanted.rounds {
        let label = format!("empty-{round}");
        let sample = scene.fail_over(When::Quiet, 1, &label).await?;
        empty.add(sample);
    }
    let leader = scene.whole().await?;
    load::place(&scene.cluster.address(leader), wanted.items).await?;
    scene.items = wanted.items;
    let mut columns = wanted.columns();
    for round in 0..wanted.rounds {
        for (at, column) in columns.iter_mut().enumerate() {
            scene.stores.take(column.fetch);
            let label = format!("{at}-{round}");
            let sample = scene.fail_over(column.when, wanted.node(round), &label);
            column.add(sample.await?);
        }
    }
    columns.push(empty);
    say(&report::text(wanted, &columns));
    scene.stop().await
}

fn folder(below: &Path) -> Result<TempDir, BenchError> {
    TempDir::with_prefix_in("copies-", below)
        .map_err(|source| BenchError::io("create a folder below", below, source))
}

/// Ensures that the folder is removed, however the bench ends.
fn watch_over(folder: &TempDir) -> Result<Group, BenchError> {
    Group::begin(folder.path())
        .map_err(|source| BenchError::io("watch over", folder.path(), source))
}

/// Starts everything, without items.
async fn begin(
    wanted: &Wanted<'_>,
    data: &Path,
    agents: &Path,
    group: i32,
) -> Result<Scene, BenchError> {
    let cluster = Cluster::start(wanted.tenure, data, group).await?;
    // Without a grace, a repair starts as soon as the leader detects a loss.
    cluster.prepare(wanted.nodes, Some(Duration::ZERO)).await?;
    let servers = cluster.addresses();
    let stores = Stores::attend(&servers, SERVICE, wanted.nodes).await?;
    let mut launcher = Launcher::new(data, Some(group));
    launcher.agents_dir = agents.to_path_buf();
    let (hosts, wait) = ([Host::LOOPBACK; NODES], Wait::seconds(90).every_ms(20));
    let redis = vec![Redis::start_on(&launcher, wanted.redis_server, &hosts, "redis", "").await?];
    let site = Site::start(&launcher, wanted.tenure, &servers, &hosts, redis, wait).await?;
    Ok(Scene {
        cluster,
        site,
        stores,
        items: 0,
    })
}
