//! MariaDB and MySQL as the stores of a site.

use std::path::{Path, PathBuf};

use tenure_core::ServiceName;
use testkit::failover::network::Host;
use testkit::mariadb::config::{Files, OPERATOR, SERVICE};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use testkit::mariadb::server::Mariadb;
use testkit::mariadb::template::Template;
use testkit::mariadb::writer::{Insert, prepare};
pub use testkit::site::config::node_name as name;
use testkit::wait::Wait;

use crate::stores::site::Kind;
pub use crate::stores::site::{ALL, Plan, rounds};

pub type Site = crate::stores::site::Site<Mariadb>;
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
    const AFTER_SWITCHOVER: &[&str] = &["behind"];

    fn prepare(plan: &Plan, _: &Path, folder: PathBuf, node: u64) -> Self {
        let template = Template::of(plan.dialect, Path::new(env!("CARGO_TARGET_TMPDIR")));
        let template = template.unwrap_or_else(|error| panic!("{error}"));
        let files = Files { folder };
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

impl Site {
    pub async fn of_store(dialect: Dialect) -> Site {
        let plan = Plan {
            dialect,
            ..Plan::default()
        };
        Self::of(plan).await
    }
}
