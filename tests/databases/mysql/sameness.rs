//! Replicas with equal GTIDs and other data are found, and equal ones are never accused.

use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use tenure_client::ReseedOptions;
use tenure_client::ops::VerifyView;
use tenure_core::failover::decision::ReplicaState;
use tenure_core::health::{Problem, Severity};
use tenure_core::records::{Evidence, Mode};
use testkit::mariadb::config::{OPERATOR, SERVICE};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use tokio::time::Instant;

use super::deployment::{Deployment, Plan, WAIT};
use crate::stores::deployment::node;

const SHOP: &str = "CREATE DATABASE shop; USE shop; \
    CREATE TABLE users (id INT PRIMARY KEY, name VARCHAR(20), note TEXT, price DOUBLE, KEY by_name (name)); \
    INSERT INTO users VALUES (1, 'ann', NULL, 0.1), (2, 'bob', '', 0.2), (3, 'cy', 'x', 0.3); \
    CREATE TABLE events (kind VARCHAR(9), n INT); INSERT INTO events VALUES ('a', 1), ('a', 1), ('b', 2); \
    CREATE TABLE pairs (a VARCHAR(9), b VARBINARY(9), c VARCHAR(9) NOT NULL, d VARCHAR(9) NOT NULL, PRIMARY KEY (a, b)); \
    INSERT INTO pairs VALUES ('é', X'00FF', 'ab', 'c'), ('z', X'01', 'd', 'e'); \
    CREATE TABLE digits (n INT PRIMARY KEY); INSERT INTO digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9); \
    CREATE TABLE big (id INT PRIMARY KEY, at TIMESTAMP(6) NULL, doc JSON); \
    INSERT INTO big SELECT a.n * 1000 + b.n * 100 + c.n * 10 + d.n, '2026-01-01', '[1]' FROM digits a, digits b, digits c, digits d; \
    CREATE TABLE orders (id INT PRIMARY KEY, who INT, KEY (who), CONSTRAINT of_user FOREIGN KEY (who) REFERENCES users (id)); \
    CREATE PROCEDURE checkout() DO 1; CREATE FUNCTION tax() RETURNS INT DETERMINISTIC RETURN 19; \
    CREATE VIEW names AS SELECT name FROM users; CREATE TRIGGER stamp BEFORE INSERT ON orders FOR EACH ROW SET @n = 1; \
    CREATE TABLE parts (id INT PRIMARY KEY, ratio FLOAT, zero DOUBLE) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10)); \
    INSERT INTO parts VALUES (1, 1234567, 0); \
    CREATE USER clerk IDENTIFIED BY 'c'; GRANT SELECT ON shop.users TO clerk";

/// Each has a change, the statement that undoes it, and the words that must name it. The ways of
/// one group are tried at the same time.
#[rustfmt::skip]
const WAYS: [&[(&str, &str, &str)]; 8] = [
    &[
        ("UPDATE users SET name = 'Bob' WHERE id = 2", "UPDATE users SET name = 'bob' WHERE id = 2", "the column name of shop.users (first at id 2)"),
        ("DELETE FROM big WHERE id BETWEEN 7100 AND 7102", "INSERT INTO big SELECT 7100 + n, '2026-01-01', '[1]' FROM digits WHERE n < 3", "shop.big (first at id 7100 to 7102)"),
        ("INSERT INTO events VALUES ('c', 3), ('c', 3)", "DELETE FROM events WHERE n = 3", "the rows of shop.events"),
    ],
    &[
        ("UPDATE users SET note = '' WHERE id = 1", "UPDATE users SET note = NULL WHERE id = 1", "the column note of shop.users"),
        ("INSERT INTO big VALUES (99999, NULL, NULL)", "DELETE FROM big WHERE id = 99999", "shop.big (first at id 99999)"),
        ("UPDATE pairs SET c = 'a', d = 'bc' WHERE a = 'é'", "UPDATE pairs SET c = 'ab', d = 'c' WHERE a = 'é'", "the rows of shop.pairs"),
    ],
    &[
        ("UPDATE users SET price = 0.30000000000000004 WHERE id = 3", "UPDATE users SET price = 0.3 WHERE id = 3", "the column price of shop.users"),
        ("UPDATE big SET at = at + INTERVAL 1 MICROSECOND WHERE id = 0", "UPDATE big SET at = '2026-01-01' WHERE id = 0", "the column at of shop.big"),
        ("DELETE FROM events WHERE n = 1 LIMIT 1", "INSERT INTO events VALUES ('a', 1)", "the rows of shop.events"),
    ],
    &[
        ("UPDATE big SET doc = '[2]' WHERE id = 9999", "UPDATE big SET doc = '[1]' WHERE id = 9999", "the column doc of shop.big"),
        ("DROP PROCEDURE checkout", "CREATE PROCEDURE checkout() DO 1", "the routine shop.checkout"),
        ("DROP INDEX by_name ON users", "CREATE INDEX by_name ON users (name)", "the indexes of shop.users"),
    ],
    &[
        ("ALTER TABLE users ALTER name SET DEFAULT 'x'", "ALTER TABLE users ALTER name SET DEFAULT NULL", "the columns of shop.users"),
        ("DROP TRIGGER stamp", "CREATE TRIGGER stamp BEFORE INSERT ON orders FOR EACH ROW SET @n = 1", "the trigger shop.stamp"),
        ("ALTER VIEW names AS SELECT name FROM users WHERE id > 1", "ALTER VIEW names AS SELECT name FROM users", "the view shop.names"),
    ],
    &[
        ("DROP FUNCTION tax; CREATE FUNCTION tax() RETURNS INT DETERMINISTIC RETURN 7", "DROP FUNCTION tax; CREATE FUNCTION tax() RETURNS INT DETERMINISTIC RETURN 19", "the routine shop.tax"),
        ("ALTER TABLE orders DROP FOREIGN KEY of_user", "ALTER TABLE orders ADD CONSTRAINT of_user FOREIGN KEY (who) REFERENCES users (id)", "the foreign keys of shop.orders"),
        ("CREATE TABLE extra (n INT)", "DROP TABLE extra", "the table shop.extra"),
    ],
    &[
        ("CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY DISABLE DO DO 0", "DROP EVENT nightly", "the event shop.nightly"),
        ("ALTER TABLE digits ENGINE = MyISAM", "ALTER TABLE digits ENGINE = InnoDB", "the table shop.digits"),
        ("GRANT UPDATE ON shop.users TO clerk", "REVOKE UPDATE ON shop.users FROM clerk", "clerk"),
    ],
    &[
        ("ALTER TABLE users MODIFY name VARCHAR(30)", "ALTER TABLE users MODIFY name VARCHAR(20)", "the columns of shop.users"),
        ("CREATE USER guest IDENTIFIED BY 'g'", "DROP USER guest", "guest"),
        ("ALTER TABLE parts ADD PARTITION (PARTITION p1 VALUES LESS THAN (20))", "ALTER TABLE parts DROP PARTITION p1", "the partitions of shop.parts"),
        ("UPDATE parts SET ratio = 1234571", "UPDATE parts SET ratio = 1234567", "the column ratio of shop.parts"),
    ],
];

impl Deployment {
    async fn with_shop(plan: Plan) -> Self {
        let deployment = Self::of(plan.production_timing()).await;
        deployment.tell(1, &[SHOP]).await;
        deployment.is_found_equal().await;
        deployment
    }

    /// Changes the data of one server alone.
    async fn unlogged(&self, node: u64, statement: &str) {
        self.tell(node, &["SET SESSION sql_log_bin = 0; USE shop", statement])
            .await;
    }

    async fn verified(&self) -> VerifyView {
        let ops = self.client.ops();
        let is_compared = |done: &VerifyView| {
            done.replicas
                .iter()
                .all(|replica| replica.obstacle.is_none())
        };
        // The agent of a new replica may not have begun yet.
        let compared = async || match ops.verify(SERVICE, WAIT.bound, |_, _| ()).await {
            Ok(done) if is_compared(&done) => Ok(done),
            other => Err(format!("{other:?}")),
        };
        WAIT.until("a comparison", compared)
            .await
            .expect("a comparison")
    }

    async fn is_found_equal(&self) {
        let done = self.verified().await;
        assert!(done.is_equal() && done.replicas.len() == 2, "{done:?}");
    }
}

/// Each change is made at the primary, so that both replicas differ, and neither is rebuilt.
pub async fn each_way_to_differ_is_found_in_the_background(dialect: Dialect) {
    let deployment = Deployment::with_shop(Plan::on(dialect)).await;
    for group in WAYS {
        let began = Instant::now();
        for (change, ..) in group {
            deployment.unlogged(1, change).await;
        }
        for (.., words) in group {
            deployment.named(words).await;
            println!("{:5.1?} {words}", began.elapsed());
        }
        for (_, undoing, _) in group {
            deployment.unlogged(1, undoing).await;
        }
        deployment.is_found_equal().await;
    }
    deployment.judged(Severity::Ok).await;
    deployment.stop().await;
}

pub async fn a_replica_that_differs_takes_over_only_as_a_last_resort(dialect: Dialect) {
    let plan = Plan {
        agent: "on_diverged = 'block'\n".to_owned(),
        ..Plan::on(dialect)
    };
    let mut deployment = Deployment::with_shop(plan).await;
    let deletion = match dialect {
        Dialect::MariaDb => "DELETE FROM users WHERE id = 3",
        Dialect::MySql => "SET GLOBAL super_read_only = 0; DELETE FROM users WHERE id = 3",
    };
    deployment.unlogged(2, deletion).await;
    let done = deployment.verified().await;
    let differs = Vec::from_iter(
        done.replicas
            .iter()
            .map(|replica| replica.differs.is_some()),
    );
    assert_eq!(differs, [true, false], "{done:?}");

    deployment.restart_agents(&[2]).await;
    deployment.replica_is(2, ReplicaState::Differs).await;
    let is_refused_for_that = async || deployment.switchover_refused(2).await.1.find("differ");
    deployment.until("the refusal", is_refused_for_that).await;
    deployment.switchover_when_possible(None).await;
    deployment.whole().await;
    let (primary, epoch) = deployment.primary().await;
    assert_eq!(primary, 3);

    let unprotected_if_need_be = Mode::Synchronous { acks: 1 };
    deployment
        .policy(|policy| policy.mode = unprotected_if_need_be)
        .await;
    deployment.kill(1);
    deployment.in_sync(&[2, 3]).await;
    deployment.guarded().await;
    deployment.kill(3);
    let (primary, epoch) = deployment.serves_after(epoch).await;
    let evidence = deployment.receipt(epoch).await.account.evidence;
    let names_it = |one: &Evidence| matches!(one, Evidence::Differed { what } if what.as_str().contains("shop.users"));
    assert!(
        primary == 2 && evidence.iter().any(names_it),
        "{evidence:?}"
    );
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_replica_that_alone_differs_is_rebuilt_and_its_old_data_stay() {
    let deployment = Deployment::with_shop(Plan::on(Dialect::MariaDb)).await;
    let load = deployment.busy().await;
    deployment
        .unlogged(3, "DELETE FROM users WHERE id = 3")
        .await;
    deployment
        .shows(3, "SELECT COUNT(*) FROM shop.users", "3")
        .await;
    deployment.whole().await;
    deployment.is_found_equal().await;
    let old = deployment.stores[&3]
        .files
        .data()
        .with_extension("tenure-old");
    assert!(old.join("shop").exists());
    deployment.finish(load).await;
}

/// Every server makes other ids, so nobody can tell which are right.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn after_a_migration_with_random_values_the_operator_chooses_whose_data_count() {
    let mut deployment = Deployment::with_shop(Plan::on(Dialect::MariaDb)).await;
    deployment
        .tell(
            1,
            &["ALTER TABLE shop.users ADD public_id CHAR(36) DEFAULT (UUID())"],
        )
        .await;
    // No comparison in the background has seen the migration yet.
    let (_, why) = deployment.switchover_refused(2).await;
    assert!(why.contains("differ"), "{why}");
    deployment
        .named("on db-2 differs from the primary db-1 in the column public_id of shop.users")
        .await;
    deployment.named("on db-3 differs").await;
    assert!(deployment.switchover(None).await.is_err());

    let ids = "SELECT GROUP_CONCAT(public_id ORDER BY id) FROM shop.users";
    let chosen: Vec<String> = link::ask(deployment.address(2), OPERATOR, ids)
        .await
        .expect("ids");
    let ops = deployment.client.ops();
    ops.reseed(SERVICE, &node(2), ReseedOptions::default())
        .await
        .expect("reseeded");
    for replica in [1, 3] {
        deployment
            .named(&format!("on db-{replica} differs from the primary db-2"))
            .await;
        let only = ReseedOptions::default().with_only(Some(node(replica)));
        ops.reseed(SERVICE, &node(2), only).await.expect("ordered");
        deployment.shows(replica, ids, &chosen[0]).await;
        deployment.whole().await;
        if replica == 1 {
            // A fresh copy of the primary is no second opinion.
            deployment.verified().await;
            let load = deployment.busy().await;
            load.goes_on_for(Duration::from_secs(5)).await;
            deployment.nothing_lost(load).await;
            assert!(
                !deployment.stores[&3]
                    .files
                    .data()
                    .with_extension("tenure-old")
                    .exists()
            );
        }
    }
    deployment.whole().await;
    deployment.is_found_equal().await;
    assert_eq!(deployment.primary().await.0, 2);
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn the_health_is_not_ok_before_the_first_comparison() {
    let mut deployment = Deployment::made_by_hand(Dialect::MariaDb).await;
    deployment.tell(1, &["CREATE DATABASE shop"]).await;
    deployment
        .unlogged(1, "CREATE PROCEDURE checkout() DO 1")
        .await;
    deployment.handed_over().await;
    deployment.choose_first().await;
    let is_named = async || {
        let mut findings = deployment
            .client
            .ops()
            .status()
            .await
            .expect("a status")
            .findings;
        findings.retain(|finding| finding.subject.reason == (&deployment.service).into());
        assert!(!findings.is_empty(), "all is well");
        let mut problems = findings.iter().map(|finding| &finding.what.reason);
        problems
            .any(|problem| matches!(problem, Problem::DataDiffer { .. }))
            .then_some(())
    };
    deployment.until("the difference", is_named).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn what_a_dump_spells_differently_is_no_difference() {
    let deployment = Deployment::with_shop(Plan::on(Dialect::MariaDb)).await;
    let original = [
        "USE shop",
        "CREATE PROCEDURE noted() BEGIN\r\n -- a note\r\n DO 1; END",
        "CREATE VIEW both_sides AS SELECT a.id FROM users a, users b WHERE a.id = b.id",
        "ALTER TABLE big RENAME COLUMN doc TO body",
        "EXECUTE IMMEDIATE 'UPDATE parts SET zero = ?, ratio = 1' USING ROUND(-0.1e0)",
    ];
    deployment.tell(1, &original).await;
    deployment.is_found_equal().await;
    let reloaded = "CREATE OR REPLACE PROCEDURE noted() BEGIN\n DO 1; END; \
        ALTER VIEW both_sides AS SELECT a.id FROM (users a JOIN users b) WHERE a.id = b.id; \
        ALTER TABLE big MODIFY body JSON";
    deployment.unlogged(2, reloaded).await;
    deployment.is_found_equal().await;
    deployment.stop().await;
}

/// Values go back and forth, rows come and go, and tables change, while each replica is compared
/// again and again.
pub async fn equal_replicas_are_never_accused_under_load(dialect: Dialect) {
    const CHURN: [&str; 9] = [
        "UPDATE users SET price = 1 - ROUND(price) WHERE id = 1",
        "UPDATE big SET at = NOW(6) WHERE id % 997 = 0",
        "INSERT INTO events VALUES ('new', 9)",
        "ALTER TABLE pairs ADD e INT DEFAULT 5",
        "CREATE TABLE passing (n INT PRIMARY KEY); INSERT INTO passing SELECT n FROM digits",
        "DELETE FROM events WHERE n = 9",
        "ALTER TABLE pairs DROP e",
        "RENAME TABLE passing TO gone",
        "DROP TABLE gone",
    ];
    let deployment = Deployment::with_shop(Plan::on(dialect)).await;
    let load = deployment.busy().await;
    let mut session = link::connect(deployment.address(1), OPERATOR)
        .await
        .expect("a session");
    let churning = async {
        session.query_drop("USE shop").await.expect("a schema");
        for statement in CHURN.iter().cycle() {
            session.query_drop(*statement).await.expect(statement);
            tokio::time::sleep(Duration::from_millis(40)).await;
        }
    };
    let comparing = async {
        let until = Instant::now() + Duration::from_secs(30);
        while Instant::now() < until {
            let done = deployment
                .client
                .ops()
                .verify(SERVICE, WAIT.bound, |_, _| ())
                .await;
            let done = done.expect("it ends");
            assert!(
                done.replicas
                    .iter()
                    .all(|replica| replica.differs.is_none()),
                "{done:?}"
            );
        }
    };
    tokio::select! {
        () = churning => {}
        () = comparing => {}
    }
    deployment.is_found_equal().await;
    deployment.finish(load).await;
}
