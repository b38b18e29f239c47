//! Queries and operator commands that only the MariaDB and MySQL tests need.

use std::path::PathBuf;

use tenure_core::records::Automation;
use tenure_core::values::Millis;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, eventually};

impl Deployment {
    /// The line of `explain` for an instance, with its current remark. The state updates the remark
    /// only when health or role change.
    pub async fn remark(&self, of: u64) -> String {
        let name = format!("{}: ", super::deployment::name(of));
        eventually("an instance", || async {
            let facts = self.explained().await.facts;
            let mut facts = facts.iter().map(ToString::to_string);
            facts.find(|fact| fact.starts_with(&name))
        })
        .await
    }

    /// Ends the connections over which a primary sends its binary log.
    pub async fn end_dumps(&self, primary: u64) {
        let address = self.address(primary);
        let query =
            "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        let dumps: Vec<u64> = link::ask(address, OPERATOR, query)
            .await
            .expect("it answers");
        assert_eq!(dumps.len(), 2, "both replicas are attached");
        for dump in dumps {
            let kill = format!("KILL {dump}");
            link::tell(address, OPERATOR, &[&kill])
                .await
                .expect("killed");
        }
    }

    /// Waits until a replica that is away or broken has left the in-sync set. Its grace is short
    /// meanwhile.
    pub async fn left_out(&self, replica: u64) {
        let others: Vec<u64> = ALL.into_iter().filter(|node| *node != replica).collect();
        let usual = Automation::default().replica_grace;
        self.decide_by(|automation| automation.replica_grace = Millis(1_500))
            .await;
        self.in_sync(&others).await;
        self.decide_by(|automation| automation.replica_grace = usual)
            .await;
    }

    /// The files in which a node's agent saved diverged transactions.
    pub fn saved(&self, node: u64) -> Vec<PathBuf> {
        self.agent_files(node, |path| {
            path.parent()
                .is_some_and(|parent| parent.ends_with("tails"))
                && path
                    .extension()
                    .is_some_and(|extension| extension == "binlog")
        })
    }
}
