//! The health says so as soon as a server would take writes after a restart.

use tenure_core::health::Severity;
use testkit::mariadb::config::OPERATOR;
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{Deployment, Plan};

pub async fn a_later_change_of_the_option_files_is_noticed(dialect: Dialect) {
    let deployment = Deployment::of(Plan::on(dialect)).await;
    let files = &deployment.stores[&1].files;
    let (file, included) = (files.config(), files.directory.join("site.cnf"));
    let own = std::fs::read_to_string(&file).expect("its file");
    let write = |more: &str| std::fs::write(&file, format!("{own}{more}\n")).expect("room");
    // Only the server's own program reads the group of its version.
    let version = deployment.version().await;
    std::fs::write(&included, format!("[mysqld-{version}]\nread_only = OFF\n")).expect("room");

    write(&format!("!include {}", included.display()));
    deployment
        .named("its option files do not set read-only")
        .await;
    write("[mysqld");
    deployment
        .named("it is unknown whether the server would take writes")
        .await;
    write("");
    deployment.judged(Severity::Ok).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn a_persisted_variable_overrides_the_option_files() {
    let deployment = Deployment::of(Plan::on(Dialect::MySql)).await;
    deployment.tell(1, &["SET PERSIST read_only = OFF"]).await;
    deployment.named("Run `RESET PERSIST read_only`").await;
    deployment.tell(1, &["RESET PERSIST read_only"]).await;
    deployment.judged(Severity::Ok).await;
    deployment.stop().await;
}

impl Deployment {
    /// Such as `10.11`.
    async fn version(&self) -> String {
        let query = "SELECT SUBSTRING_INDEX(@@version, '.', 2)";
        let rows = link::ask::<String>(self.address(1), OPERATOR, query).await;
        rows.expect("it answers").remove(0)
    }
}
