//! Servers that take only TLS: replication, a failover, a copy, and new passwords and certificates.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder, Row};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tenure_agent::driver::InstanceAt;
use tenure_core::failover::Presence;
use tenure_core::values::Endpoint;
use testkit::mariadb::config::{AGENT, OPERATOR};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, Plan, service};

/// Writes a new CA, and its certificate for 127.0.0.1. The certificate expires in two and a half
/// days.
pub fn write_certificates(directory: &Path) {
    let [own, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "ca");
    let ca = CertifiedIssuer::self_signed(params, own).expect("a CA");
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("a clock");
    params.not_after = now + Duration::from_hours(60);
    let cert = params.signed_by(&key, &ca).expect("signed");
    for (name, pem) in [
        ("ca", ca.pem()),
        ("cert", cert.pem()),
        ("key", key.serialize_pem()),
    ] {
        let mut options = std::fs::File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(directory.join(name)).expect("a file");
        file.write_all(pem.as_bytes()).expect("written");
    }
}

impl Deployment {
    /// Runs statements over a server's Unix socket, which needs no TLS. Returns the first column.
    async fn locally(&self, node: u64, text: &str) -> Vec<String> {
        let socket = self.stores[&node].files.directory.join("s");
        let options = OptsBuilder::default()
            .socket(socket.to_str())
            .user(Some(OPERATOR.name))
            .pass(Some(OPERATOR.password));
        let mut connection = Conn::new(options).await.expect("connects");
        let rows: Vec<Row> = connection.query(text).await.expect(text);
        rows.iter().filter_map(|row| row.get(0)).collect()
    }

    /// Observes node 1 with wrong TLS settings. The store must count as running, and the remark
    /// must name TLS.
    async fn refuses(&self, tls: &str) {
        let instance = InstanceAt {
            service: service(),
            endpoint: Endpoint::new(&self.address(1).to_string()).expect("an address"),
            directory: self.directory.path().join("non_member"),
        };
        let settings = format!(
            "password = {:?}\nconnect_within = '10s'\n{tls}",
            AGENT.password
        );
        let driver = (tenure_mysql::KIND.make)(instance, settings.parse().expect("TOML"));
        let seen = driver.expect("valid").reconciler.observe().await;
        assert!(seen.note.as_str().contains("TLS"), "{seen:?}");
        assert_eq!(seen.presence, Presence::Running, "{seen:?}");
    }

    /// Gives the running servers and agents another CA and another password.
    async fn rotate(&self, directory: &Path) {
        write_certificates(directory);
        let reload = match self.plan.dialect {
            Dialect::MariaDb => "FLUSH LOCAL SSL",
            Dialect::MySql => "SET sql_log_bin = 0; ALTER INSTANCE RELOAD TLS",
        };
        let hashes = "SELECT HEX(authentication_string) FROM mysql.user WHERE User LIKE 'tenure%'";
        let before = self.locally(1, hashes).await;
        self.locally(1, "ALTER USER 'tenure'@'%' IDENTIFIED BY 'new'")
            .await;
        for node in ALL {
            self.locally(node, reload).await;
            std::fs::write(self.stores[&node].files.password(), "new").expect("written");
        }
        self.until("a new password of its own for each account", async || {
            // The agent may make a further account meanwhile.
            let now = self.locally(1, hashes).await;
            let all = std::collections::BTreeSet::from_iter(before.iter().chain(&now));
            (all.len() == before.len() + now.len()).then_some(())
        })
        .await;
    }
}

pub async fn everything_works_where_tls_is_required(dialect: Dialect) {
    let [own, foreign] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    write_certificates(own.path());
    write_certificates(foreign.path());
    let at = own.path().display();
    let tls = format!(
        "tls.ca_file = '{at}/ca'\ntls.cert_file = '{at}/cert'\ntls.key_file = '{at}/key'\n"
    );
    let mut deployment = Deployment::unattended(Plan {
        dialect,
        settings: format!("ssl-ca = {at}/ca\nssl-cert = {at}/cert\nssl-key = {at}/key").leak(),
        agent: tls.clone(),
        ..Plan::default()
    })
    .await;
    deployment
        .refuses(&format!("{tls}tls.server_name = 'db.example'"))
        .await;
    deployment
        .refuses(&format!("tls.ca_file = {:?}", foreign.path().join("ca")))
        .await;
    for node in ALL {
        deployment
            .locally(node, "SET GLOBAL require_secure_transport = 1")
            .await;
        deployment.start_agent(node).await;
    }
    link::connect(deployment.address(1), OPERATOR)
        .await
        .expect_err("plain text is refused");
    deployment.choose_first().await;
    deployment.whole().await;
    let plain = "SELECT User FROM mysql.user WHERE User LIKE 'tenure-%' AND ssl_type = ''";
    assert_eq!(deployment.locally(1, plain).await, [""; 0]);
    deployment
        .until("a remark on the certificate", async || {
            deployment
                .remark(1)
                .await
                .find("the store's certificate expires within 3 day")
        })
        .await;

    deployment.rotate(own.path()).await;
    deployment.whole().await;
    let (old, epoch) = deployment.primary().await;
    deployment.kill(old);
    let (new, _) = deployment.serves_after(epoch).await;
    // The old primary lacks this transaction, and no log has it any more. So only a copy can bring
    // it.
    deployment.locally(new, "CREATE DATABASE copied").await;
    deployment.locally(new, "FLUSH BINARY LOGS").await;
    deployment
        .until("purged logs", async || {
            let logs = deployment.locally(new, "SHOW BINARY LOGS").await;
            deployment
                .locally(new, &format!("PURGE BINARY LOGS TO '{}'", logs.last()?))
                .await;
            (logs.len() == 1).then_some(())
        })
        .await;
    deployment.start_store(old);
    deployment.whole().await;
    assert_eq!(
        deployment
            .locally(old, "SHOW DATABASES LIKE 'copied'")
            .await,
        ["copied"]
    );
    deployment.stop().await;
}
