//! What a driver must not send: no write while it reads, and only the fence during maintenance. The
//! server's general log is the witness.

use std::path::{Path, PathBuf};

use tenure_client::store::Reconciler;
use tenure_core::failover::Presence;
use tenure_core::failover::store::{Aspect, Goal, Maintenance, StoreRequest};
use testkit::mariadb::config::{AGENT, OPERATOR};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment};
use super::interrupted::DETACH;
use super::setup::shown;

/// How each statement of the section "Reads" in `sql.rs` begins.
const READS: [&str; 4] = [
    "SELECT ",
    "SHOW ",
    "DO SLEEP(",
    "SET SESSION wait_timeout = 31536000",
];

impl Deployment {
    /// Replaces the agents by drivers in maintenance, and turns the general logs on. Their `start`
    /// creates [`Self::marker`].
    async fn recorded_drivers(&mut self) -> [Reconciler; 3] {
        for node in ALL {
            self.drop_agent(node);
        }
        for node in ALL {
            // Otherwise the driver would have to end the agent's connection for steps.
            self.shows(node, "SELECT IS_FREE_LOCK('tenure-steps')", "1")
                .await;
            let record = [
                "SET GLOBAL log_output = 'TABLE'",
                "SET GLOBAL general_log = 1",
            ];
            self.tell(node, &record).await;
        }
        ALL.map(|node| {
            let start = format!("start = ['touch', {:?}]", self.marker());
            let mut driver = self.bare_driver(node, &start);
            driver.set_maintenance(Maintenance::On);
            driver
        })
    }

    fn marker(&self) -> PathBuf {
        self.directory.path().join("started")
    }

    /// The statements other than reads that a server has received under the agents' account.
    async fn writes_at(&self, node: u64) -> Vec<String> {
        let query = format!(
            "SELECT CONVERT(argument USING utf8mb4) FROM mysql.general_log \
             WHERE command_type = 'Query' AND user_host LIKE '{}[%'",
            AGENT.name
        );
        let logged = link::ask::<String>(self.address(node), OPERATOR, &query).await;
        let logged = logged.expect("it answers");
        assert!(
            !logged.is_empty(),
            "the log of node {node} records the driver"
        );
        let statements = logged
            .iter()
            .flat_map(|text| text.split(';'))
            .map(str::trim);
        let is_read =
            |text: &str| text.is_empty() || READS.iter().any(|read| text.starts_with(read));
        statements
            .filter(|text| !is_read(text))
            .map(str::to_owned)
            .collect()
    }

    /// Observes a driver until it reports that its store has exited.
    async fn seen_stopped(&self, driver: &mut Reconciler) {
        self.until("the exit is reported", async || {
            (driver.observe().await.presence == Presence::Exited).then_some(())
        })
        .await;
    }
}

/// The names, sizes and times of all files under a directory.
fn files_under(directory: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for entry in directory.read_dir().expect("a directory") {
        let path = entry.expect("an entry").path();
        let found = path.symlink_metadata().expect("a file");
        files.push(format!("{path:?} {} {:?}", found.len(), found.modified()));
        if found.is_dir() {
            files.extend(files_under(&path));
        }
    }
    files.sort();
    files
}

/// Each request is fulfilled already, or its first step waits for the end of the maintenance. So
/// the driver only reads.
pub async fn reading_sends_no_write(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let (_, epoch) = deployment.primary().await;
    let [mut primary, mut linked, mut drifted] = deployment.recorded_drivers().await;
    let drift = [
        "STOP REPLICA",
        "SET GLOBAL sync_binlog = 0",
        "SET GLOBAL max_connections = 20",
    ];
    deployment.tell(3, &drift).await;

    for aspect in [
        Aspect::Role,
        Aspect::Members,
        Aspect::Pause,
        Aspect::Position,
    ] {
        let goal = Goal::Primary(deployment.primary_goal(1, epoch));
        deployment
            .act(&mut primary, &StoreRequest::Reach { goal, aspect })
            .await;
    }
    let follow = deployment.following(1, epoch);
    deployment.act(&mut linked, &follow).await;
    deployment.act(&mut drifted, &DETACH).await;
    let waits = drifted.carry_out(follow, None).await.expect_err("it waits");
    assert!(waits.to_string().contains("maintenance"), "{waits}");
    for node in ALL {
        assert_eq!(deployment.writes_at(node).await, [""; 0], "node {node}");
    }

    deployment.kill(3);
    let directory = &deployment.stores[&3].files.directory;
    let before = files_under(directory);
    deployment.seen_stopped(&mut drifted).await;
    drifted
        .carry_out(DETACH, None)
        .await
        .expect_err("it is stopped");
    assert_eq!(files_under(directory), before);
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn maintenance_allows_only_the_fence() {
    let mut deployment = Deployment::start().await;
    let [mut drifted, mut stopped, _] = deployment.recorded_drivers().await;
    deployment.kill(2);
    deployment.seen_stopped(&mut stopped).await;

    let drift =
        "SET GLOBAL sync_binlog = 0, max_connections = 20, rpl_semi_sync_master_timeout = 100";
    deployment.tell(1, &[drift]).await;
    let has = async |variable: &str, value: &str| {
        let found = shown(&deployment, 1, &format!("VARIABLES LIKE '{variable}'")).await;
        (found == value).then_some(())
    };
    deployment
        .until("the unsafe primary is closed", async || {
            drifted.observe().await;
            has("read_only", "ON").await
        })
        .await;
    let mut writes = deployment.writes_at(1).await;
    writes.retain(|text| !text.starts_with("KILL CONNECTION"));
    assert_eq!(writes, ["SET GLOBAL read_only = 1"]);
    assert!(!deployment.marker().exists(), "the store stays stopped");

    stopped.set_maintenance(Maintenance::Off);
    drifted.set_maintenance(Maintenance::Off);
    deployment
        .until("the start, and the repairs", async || {
            stopped.observe().await;
            drifted.observe().await;
            let is_raised = has("max_connections", "20").await.is_none();
            has("sync_binlog", "1")
                .await
                .filter(|()| is_raised && deployment.marker().exists())
        })
        .await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn only_in_maintenance_may_an_operator_set_the_gtids_back() {
    let mut deployment = Deployment::start().await;
    let [_, mut active, mut in_maintenance] = deployment.recorded_drivers().await;
    active.set_maintenance(Maintenance::Off);
    for (node, driver) in [(2, &mut active), (3, &mut in_maintenance)] {
        let before = driver.observe().await;
        deployment.tell(node, &["STOP SLAVE", "RESET MASTER"]).await;
        let after = deployment.until("the loss is reported", async || {
            let seen = driver.observe().await;
            (seen.run != before.run).then_some(seen)
        });
        let after = after.await;
        let is_suspected = after.note.as_str().contains("GTID set was reset");
        assert_eq!(is_suspected, node == 2, "{after:?}");
    }
    deployment.stop().await;
}
