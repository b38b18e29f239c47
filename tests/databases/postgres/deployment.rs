//! PostgreSQL as the store of a deployment.

use std::path::{Path, PathBuf};

use tenure_core::records::Rejoin;
use testkit::failover::network::Host;
use testkit::postgres::config::Files;
use testkit::postgres::link;
use testkit::postgres::server::Postgres;
use testkit::postgres::template::Template;
use testkit::postgres::writer::{Insert, prepare};
use testkit::wait::Wait;

use crate::stores::conformance::{Conforms, Truth};
use crate::stores::deployment::Fence;
use crate::stores::deployment::Kind;
pub use crate::stores::deployment::{ALL, Plan};

pub type Deployment = crate::stores::deployment::Deployment<Postgres>;
pub type Load = crate::stores::load::Load<Postgres>;

/// Longer than the default, because these stores restart and copy data slowly.
pub const WAIT: Wait = Wait::seconds(60).every_ms(20);

impl Kind for Postgres {
    type Protocol = Insert;

    const PROTOCOL: Insert = Insert;
    // One blocked commit must not stop all traffic.
    const WRITERS: usize = 2;
    const WAIT: Wait = WAIT;
    // The promotion writes a record before the old primary is compared with the new one.
    const AFTER_SWITCHOVER: &[Rejoin] = &[Rejoin::Behind];
    const CLOSES_AT_SWITCHOVER: bool = true;
    const FENCE: Fence = Fence::Restart;

    fn prepare(plan: &Plan, _: &Path, directory: PathBuf, node: u64) -> Self {
        let template = Template::of(plan.postgres, Path::new(env!("CARGO_TARGET_TMPDIR")));
        let template = template.unwrap_or_else(|error| panic!("{error}"));
        let files = Files { directory };
        let address = Host::LOOPBACK.free_address().expect("a port");
        let process = Postgres::process_of(plan.postgres, &files, node);
        let store = Postgres::new(&template, files, address, process, plan.settings);
        store.unwrap_or_else(|error| panic!("{error}"))
    }

    async fn admit_writers(&self) {
        prepare(self.address).await.expect("a table");
    }

    async fn contents(&self) -> Option<String> {
        let query = "SELECT concat_ws(' ', count(*), sum(number), sum(tries)) FROM writes";
        link::value(self.address, query).await
    }
}

impl Conforms for Postgres {
    const BY_HAND: &[&[&str]] = &[
        &[
            "ALTER SYSTEM SET primary_conninfo = ''",
            "SELECT pg_reload_conf()",
        ],
        &["ALTER SYSTEM RESET ALL", "SELECT pg_reload_conf()"],
        &[
            "ALTER SYSTEM SET synchronous_commit = off",
            "SELECT pg_reload_conf()",
        ],
        &["SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active"],
        &["SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()"],
    ];

    async fn truth(&self) -> Truth {
        let query = "SELECT unnest(ARRAY[
            (NOT pg_is_in_recovery())::int,
            (pg_is_in_recovery() AND (current_setting('primary_conninfo') <> ''
                OR EXISTS (SELECT FROM pg_stat_wal_receiver)))::int,
            (SELECT count(*) FROM pg_stat_replication WHERE sync_priority > 0),
            CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
                ELSE pg_current_wal_flush_lsn() END - '0/0'])";
        let answer = link::ask(self.address, query).await.unwrap_or_default();
        let number = |at: usize| answer.get(at).map(|text| text.parse().expect("a number"));
        Truth {
            takes_writes: number(0) == Some(1),
            receives: number(1) == Some(1),
            replicas: number(2).unwrap_or(0),
            offset: number(3).unwrap_or(0),
        }
    }

    async fn type_in(&self, command: &str) {
        let _refused = link::ask(self.address, command).await;
    }
}
