//! What operators do to PostgreSQL.

use testkit::postgres::link;
use testkit::postgres::server::Postgres;
use testkit::store::Store as _;

use super::deployment::{ALL, Deployment, Plan};
use crate::stores::operators;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    /// `ALTER SYSTEM RESET ALL` at a standby, which takes its primary away.
    ResetStandby,
    /// The primary's list of synchronous standbys is emptied.
    EmptyList,
    /// The WAL receiver of a standby is ended.
    EndReceiver,
    /// Every session and sender at the primary is ended.
    EndSessions,
    /// Every slot that is not in use is dropped at a standby.
    DropSlots,
    /// A checkpoint, a new segment of WAL and a vacuum at the primary.
    Maintain,
}

impl operators::Act<Postgres> for Act {
    const ALL: &[Self] = &[
        Self::ResetStandby,
        Self::EmptyList,
        Self::EndReceiver,
        Self::EndSessions,
        Self::DropSlots,
        Self::Maintain,
    ];

    async fn carry_out(self, deployment: &mut Deployment, primary: u64, replica: u64) {
        const RELOAD: &str = "SELECT pg_reload_conf()";
        let (node, statements): (u64, &[&str]) = match self {
            Self::ResetStandby => (replica, &["ALTER SYSTEM RESET ALL", RELOAD]),
            Self::EmptyList => (
                primary,
                &["ALTER SYSTEM SET synchronous_standby_names = ''", RELOAD],
            ),
            Self::EndReceiver => (
                replica,
                &["SELECT pg_terminate_backend(pid) FROM pg_stat_wal_receiver"],
            ),
            Self::EndSessions => (
                primary,
                &["SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                 WHERE pid <> pg_backend_pid() AND backend_type IN ('client backend', 'walsender')"],
            ),
            Self::DropSlots => (
                replica,
                &[
                    "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active",
                ],
            ),
            Self::Maintain => (primary, &["CHECKPOINT", "SELECT pg_switch_wal()", "VACUUM"]),
        };
        for statement in statements {
            let done = link::ask(deployment.address(node), statement).await;
            done.expect("the statement works");
        }
    }

    async fn replicates(deployment: &Deployment, primary: u64) {
        let primary = deployment.address(primary);
        for node in ALL {
            let streams = async || deployment.stores[&node].replicates(primary).await.ok();
            deployment.until("every standby streams", streams).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn ordinary_acts_lose_nothing_and_move_nothing_without_need() {
    let deployment = Deployment::of(Plan::default().production_timing()).await;
    let repeat = "cargo xtask stress operators --only postgres";
    operators::run::<_, Act>(deployment, 6, repeat).await;
}
