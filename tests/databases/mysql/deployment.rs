//! MariaDB and MySQL as the stores of a deployment.

use std::path::{Path, PathBuf};

use tenure_core::records::Rejoin;
use tenure_core::values::ServiceName;
pub use testkit::deployment::config::node_name as name;
use testkit::failover::network::Host;
use testkit::mariadb::config::{Files, OPERATOR, SERVICE};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use testkit::mariadb::server::Mariadb;
use testkit::mariadb::template::Template;
use testkit::mariadb::writer::{Insert, prepare};
use testkit::wait::Wait;

use crate::stores::conformance::{Conforms, Truth};
use crate::stores::deployment::Kind;
pub use crate::stores::deployment::{ALL, Plan, rounds, rounds_of_copies};

pub type Deployment = crate::stores::deployment::Deployment<Mariadb>;
pub type Load = crate::stores::load::Load<Mariadb>;

/// Longer than the default, because these stores restart and copy data slowly.
pub const WAIT: Wait = Wait::seconds(60).every_ms(5);

pub fn service() -> ServiceName {
    ServiceName::new(SERVICE).expect("a name")
}

pub async fn eventually<T>(what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
    WAIT.eventually(what, check).await
}

impl Kind for Mariadb {
    type Protocol = Insert;
    const PROTOCOL: Insert = Insert;
    // One blocked commit must not stop all traffic.
    const WRITERS: usize = 2;
    const WAIT: Wait = WAIT;
    // The new primary writes its epoch before the old one is compared with it.
    const AFTER_SWITCHOVER: &[Rejoin] = &[Rejoin::Behind];

    fn prepare(plan: &Plan, _: &Path, directory: PathBuf, node: u64) -> Self {
        let template = Template::of(plan.dialect, Path::new(env!("CARGO_TARGET_TMPDIR")));
        let template = template.unwrap_or_else(|error| panic!("{error}"));
        let files = Files { directory };
        let address = Host::LOOPBACK.free_address().expect("a port");
        let process = Mariadb::process_of(plan.dialect, &files, node);
        let store = Mariadb::new(&template, files, address, node, process, plan.settings);
        store.unwrap_or_else(|error| panic!("{error}"))
    }

    async fn admit_writers(&self) {
        prepare(self.address, OPERATOR).await.expect("a table");
    }

    async fn contents(&self) -> Option<String> {
        let query = "SELECT CONCAT_WS(' ', COUNT(*), SUM(number), SUM(tries)) FROM app.writes";
        link::ask(self.address, OPERATOR, query).await.ok()?.pop()
    }
}

impl Conforms for Mariadb {
    const BY_HAND: &[&[&str]] = &[
        &["STOP REPLICA"],
        &["STOP REPLICA IO_THREAD"],
        &["STOP REPLICA SQL_THREAD"],
        &["STOP REPLICA", "RESET REPLICA ALL"],
        &["SET GLOBAL read_only = 0"],
        &[
            "SET GLOBAL rpl_semi_sync_slave_enabled = 0",
            "SET GLOBAL rpl_semi_sync_replica_enabled = 0",
        ],
        &["SET GLOBAL offline_mode = 1"],
        &["STOP REPLICA", "FLUSH PRIVILEGES"],
    ];

    async fn truth(&self) -> Truth {
        let ask = async |query: &str| {
            link::ask::<mysql_async::Row>(self.address, OPERATOR, query)
                .await
                .unwrap_or_default()
                .pop()
        };
        let text = |row: &Option<mysql_async::Row>, names: &[&str]| -> String {
            names
                .iter()
                .filter_map(|name| row.as_ref()?.get::<Option<String>, _>(*name)?)
                .collect()
        };
        let replica = ask("SHOW REPLICA STATUS").await;
        let received = text(&replica, &["Gtid_IO_Pos", "Retrieved_Gtid_Set"]);
        let maria = text(&ask("SELECT @@gtid_binlog_pos AS pos").await, &["pos"]);
        // A commit that waits for a replica is logged, and counts.
        let owned = "REGEXP_REPLACE(@@global.gtid_owned, '#[0-9]+', '')";
        let all = format!(
            "SELECT GTID_SUBTRACT(CONCAT_WS(',', {owned}, @@gtid_executed, '{received}'), '') AS pos"
        );
        let all = text(&ask(&all).await, &["pos"]);
        let last = |text: &str| {
            text.rsplit('-')
                .next()
                .and_then(|number| number.parse::<u64>().ok())
        };
        let intervals = all.split([',', ':']).filter(|part| part.trim().len() < 36);
        let count = intervals
            .filter_map(|interval| Some(last(interval)? + 1 - last(interval.split('-').next()?)?))
            .sum();
        let dumps = "SELECT COUNT(DISTINCT USER) AS count FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        let own = ask(dumps).await;
        Truth {
            takes_writes: text(&ask("SELECT @@read_only AS closed").await, &["closed"]) == "0",
            receives: !["", "No"]
                .contains(&text(&replica, &["Slave_IO_Running", "Replica_IO_Running"]).as_str()),
            replicas: text(&own, &["count"]).parse().expect("it answers"),
            offset: last(&maria).map_or(count, |logged| logged.max(last(&received).unwrap_or(0))),
        }
    }

    async fn type_in(&self, command: &str) {
        let _refused = link::tell(self.address, OPERATOR, &[command]).await;
    }
}

impl Deployment {
    pub async fn of_store(dialect: Dialect) -> Deployment {
        Self::of(Plan::on(dialect)).await
    }
}
