//! Queries and operator commands that only the MariaDB and MySQL tests need.

use std::collections::BTreeSet;
use std::path::PathBuf;

use tenure_client::Error;
use tenure_core::controller::HoldCode;
use tenure_core::{Automation, Epoch, Millis, NodeId, Note, Role};
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::link;

use super::load::Load;
use super::site::{ALL, Site, eventually, node, service};

impl Site {
    /// Waits until all nodes are in sync and report their role for the current epoch.
    /// The in-sync set alone is not enough: just after a failover it still reflects the previous epoch.
    pub async fn whole(&self) {
        self.until("all in sync in the current epoch", || async {
            let resolved = self.resolved().await?;
            let assignment = resolved.assignment.as_ref()?;
            let (primary, epoch) = (assignment.primary?.node, assignment.epoch);
            let fits = |node: &u64| {
                let node = NodeId(*node);
                let role = match node == primary {
                    true => Role::Primary,
                    false => Role::Replica,
                };
                let mut instances = resolved.instances.iter();
                let own = instances.find(|it| it.node == node);
                let says = own.is_some_and(|it| it.report.role == Some((role, epoch)));
                says && assignment.in_sync.contains(&node)
            };
            ALL.iter().all(fits).then_some(())
        })
        .await;
    }

    /// The line of `explain` for an instance, with its current remark. The state updates the remark
    /// only when health or role change.
    pub async fn remark(&self, of: u64) -> String {
        let name = format!("{}: ", super::site::name(of));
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

    /// Waits until a replica that is away or broken has left the in-sync set. Its grace is short meanwhile.
    pub async fn left_out(&self, replica: u64) {
        let others: Vec<u64> = ALL.into_iter().filter(|node| *node != replica).collect();
        let usual = Automation::default().replica_grace;
        self.decide_by(|it| it.replica_grace = Millis(1_500)).await;
        self.in_sync(&others).await;
        self.decide_by(|it| it.replica_grace = usual).await;
    }

    pub async fn switchover(&self, to: Option<u64>) -> Result<Epoch, Error> {
        let admin = self.client.admin();
        let to = to.map(node);
        let moved = admin.switchover(&service(), to, Note::default()).await?;
        Ok(moved.epoch)
    }

    /// Why a switchover to a node was refused, or cancelled.
    pub async fn switchover_refused(&self, to: u64) -> (HoldCode, String) {
        let error = self.switchover(Some(to)).await.expect_err("refused");
        let text = error.to_string();
        let held = error.held().unwrap_or_else(|| panic!("{text}"));
        (held.code.expect("a known code"), text)
    }

    /// Checks that the primary has every acknowledged commit.
    pub async fn nothing_lost(&mut self, load: Load) {
        let (primary, _) = self.primary().await;
        let lost = load.lost_at(self.address(primary)).await;
        assert_eq!(lost, BTreeSet::new());
    }

    /// Waits until all servers have the same rows.
    pub async fn all_alike(&self) {
        let query =
            "SELECT COUNT(*), COALESCE(SUM(number), 0), COALESCE(SUM(tries), 0) FROM app.writes";
        eventually("the same rows everywhere", || async {
            let mut sums = BTreeSet::new();
            for node in ALL {
                let rows: Vec<(u64, String, String)> =
                    link::ask(self.address(node), OPERATOR, query).await.ok()?;
                sums.extend(rows);
            }
            (sums.len() == 1).then_some(())
        })
        .await;
    }

    /// The files in which a node's agent saved diverged transactions.
    pub fn saved(&self, node: u64) -> Vec<PathBuf> {
        self.agent_files(node, |path| {
            path.parent().is_some_and(|it| it.ends_with("tails"))
                && path.extension().is_some_and(|it| it == "binlog")
        })
    }
}
