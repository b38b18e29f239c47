//! Instances that require a password, a user with minimal rights, or certificates.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tenure_agent::driver::InstanceAt;
use tenure_client::store::{Observation, Observed, Proof, Reconciler};
use tenure_core::failover::Presence;
use tenure_core::records::{Health, Rejoin};
use tenure_core::values::{Endpoint, ServiceName};

use super::server::Server;
use super::setup::{
    FENCE, Group, IDLE, PLAIN, POSITION, driver, following, following_at, lead, pausing,
    permission, permission_at, position, promote, resuming, see, see_linked, sees, write_secret,
};

const SECRET: &str = "a secret";

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_password_is_required_and_also_used_for_following() {
    let servers: Vec<Server> = (0..2)
        .map(|_| Server::secured(&["--save", ""], SECRET))
        .collect();
    for (settings, said) in [
        (PLAIN.to_owned(), "NOAUTH"),
        (format!("{PLAIN}\npassword = 'wrong'"), "WRONGPASS"),
    ] {
        let seen = driver(&servers[0], &settings).observe().await;
        assert_eq!(
            (seen.presence, seen.health),
            (Presence::Running, Health::Failing)
        );
        assert!(seen.note.as_str().contains(said), "{seen:?}");
    }
    let file = servers[0].path().join("secret");
    write_secret(&file, &format!("{SECRET}\n"));
    let settings = format!(
        "{PLAIN}\npassword_file = {:?}\nreplication_password = {SECRET:?}",
        file.display().to_string()
    );
    let group = Group::of(servers, &settings).await;
    group.write("a", "1");
    assert!(group.servers[1].client().ask(&["GET", "a"]).is("1"));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_rights_in_the_documentation_are_enough() {
    let page = include_str!("../../../../docs/reference/redis.md");
    let (_, rest) = page.split_once("redis-cli ACL SETUSER ").unwrap();
    let (rights, _) = rest.split_once("```").unwrap();
    let words = rights.split_whitespace().filter(|word| *word != "\\");
    let words = words.map(|word| word.trim_matches('\''));
    let command: Vec<&str> = ["ACL", "SETUSER"].into_iter().chain(words).collect();
    let servers: Vec<Server> = (0..2).map(|_| Server::start()).collect();
    for server in &servers {
        assert!(server.client().ask(&command).is("OK"));
    }
    let slow = PLAIN.replace("probe_every = '20ms'", "probe_every = '60s'");
    let settings = format!("{slow}\nusername = 'tenure'\npassword = 'PASSWORD'");
    let Group {
        servers,
        mut drivers,
    } = Group::of(servers, &settings).await;
    assert_eq!(drivers[0].observe().await.health, Health::Healthy);
    position(drivers[0].carry_out(POSITION, None).await);
    let members = permission([]);
    // The only replica is not a member.
    let _detached = drivers[0].carry_out(members, None).await;
    position(drivers[1].carry_out(IDLE, None).await);
    position(drivers[0].carry_out(pausing(1), None).await);
    drivers[0].carry_out(resuming(), None).await.unwrap();
    assert!(servers[0].client().ask(&["SET", "only", "here"]).is("OK"));
    position(drivers[0].carry_out(FENCE, None).await);
    lead(&mut drivers[1], 2, &servers).await;
    let outcome = drivers[0].carry_out(following(2, &servers[1]), None).await;
    let Ok(Proof {
        rejoin: Some((Rejoin::Ahead | Rejoin::Diverged, note)),
        ..
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    assert!(note.as_str().contains("1 change ("), "{note}");
    see_linked(&mut drivers[0]).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_missing_right_to_read_the_test_write_is_reported_but_bars_no_promotion() {
    let mut group = Group::of(vec![Server::start(), Server::start()], PLAIN).await;
    for (rule, is_reported) in [("-get", true), ("+get", false)] {
        let change = ["ACL", "SETUSER", "default", rule];
        assert!(group.servers[1].client().ask(&change).is("OK"));
        let is_noticed = |seen: &Observation| seen.note.as_str().contains("+get") == is_reported;
        let seen = see(&mut group.drivers[1], rule, is_noticed).await;
        assert!(
            seen.health.serves() && seen.facts.unfit.is_none(),
            "{seen:?}"
        );
    }
}

/// A certificate of `issuer` for 127.0.0.1, and its key. It expires in two and a half days.
fn write_certificate(directory: &Path, issuer: &CertifiedIssuer<'_, KeyPair>) {
    let key = KeyPair::generate().unwrap();
    let names = vec!["127.0.0.1".to_owned()];
    let mut params = CertificateParams::new(names).unwrap();
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap();
    params.not_after = now + Duration::from_hours(60);
    let certificate = params.signed_by(&key, issuer).unwrap();
    std::fs::write(directory.join("cert"), certificate.pem()).unwrap();
    write_secret(&directory.join("key"), &key.serialize_pem());
    std::fs::write(directory.join("ca"), issuer.pem()).unwrap();
}

fn ca() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Otherwise issuer and certificate would share a name, and the certificate would look
    // self-signed.
    params.distinguished_name.push(DnType::CommonName, "ca");
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// A server with an extra port for TLS, and the endpoint of that port.
fn secured(issuer: &CertifiedIssuer<'_, KeyPair>) -> (Server, Endpoint) {
    let mut server = Server::stopped(&["--save", ""]);
    write_certificate(server.path(), issuer);
    let port = tenure_free_ports::free_port().to_string();
    let tls = [
        "--tls-port",
        &port,
        "--tls-replication",
        "yes",
        "--tls-cert-file",
        "cert",
    ];
    server.add(&tls);
    server.add(&[
        "--tls-key-file",
        "key",
        "--tls-ca-cert-file",
        "ca",
        "--tls-auth-clients",
        "yes",
    ]);
    server.launch();
    let endpoint = Endpoint::new(&format!("127.0.0.1:{port}")).unwrap();
    (server, endpoint)
}

fn driver_of(server: &Server, endpoint: &Endpoint, tls: &str) -> Reconciler {
    let instance = InstanceAt {
        service: ServiceName::new("redis-server").unwrap(),
        endpoint: endpoint.clone(),
        directory: server.path().join("agent"),
    };
    let slow = PLAIN.replace("probe_every = '20ms'", "probe_every = '60s'");
    (tenure_redis::KIND.make)(instance, format!("{slow}\n[tls]\n{tls}").parse().unwrap())
        .unwrap()
        .reconciler
}

fn files(directory: &Path) -> String {
    let path = |name: &str| directory.join(name).display().to_string();
    format!(
        "ca_file = {:?}\ncert_file = {:?}\nkey_file = {:?}",
        path("ca"),
        path("cert"),
        path("key")
    )
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn everything_goes_over_tls_the_tail_too() {
    let issuer = ca();
    let (old, old_at) = secured(&issuer);
    let (new, new_at) = secured(&issuer);
    let mut first = driver_of(&old, &old_at, &files(old.path()));
    let mut second = driver_of(&new, &new_at, &files(new.path()));
    let permit = |member: &Endpoint| permission_at([member.clone()]);
    promote(&mut first, 1).await;
    position(first.carry_out(permit(&new_at), None).await);

    assert!(
        second
            .carry_out(following_at(1, &old_at), None)
            .await
            .is_ok()
    );
    see_linked(&mut second).await;
    let mut client = old.client();
    assert!(client.ask(&["SET", "a", "1"]).is("OK"));
    assert_eq!(client.ask(&["WAIT", "1", "20000"]).number(), 1);
    position(second.carry_out(IDLE, None).await);
    assert!(client.ask(&["SET", "only", "here"]).is("OK"));
    position(first.carry_out(FENCE, None).await);
    promote(&mut second, 2).await;
    position(second.carry_out(permit(&old_at), None).await);
    let outcome = first.carry_out(following_at(2, &new_at), None).await;
    let Ok(Proof {
        rejoin: Some((_, note)),
        ..
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    assert!(note.as_str().contains("1 change ("), "{note}");
    let seen = see_linked(&mut first).await;
    assert_eq!(seen.role, Observed::Following { linked: true });
    assert!(sees(&mut second, new_at).await);
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_certificate_from_another_ca_is_refused() {
    let (server, at) = secured(&ca());
    let non_member = tempfile::tempdir().unwrap();
    write_certificate(non_member.path(), &ca());
    let mut driver = driver_of(&server, &at, &files(non_member.path()));
    let seen = driver.observe().await;
    assert_eq!(
        (seen.role, seen.health),
        (Observed::Nothing, Health::Failing)
    );
    assert!(seen.note.as_str().contains("TLS"), "{seen:?}");
    let nameless = format!("{}\nserver_name = 'redis.example'", files(server.path()));
    let seen = driver_of(&server, &at, &nameless).observe().await;
    assert!(seen.note.as_str().contains("redis.example"), "{seen:?}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn expiring_certificates_and_plain_replication_are_named() {
    let (server, at) = secured(&ca());
    let plain = ["CONFIG", "SET", "tls-replication", "no"];
    assert!(server.client().ask(&plain).is("OK"));
    let seen = driver_of(&server, &at, &files(server.path()))
        .observe()
        .await;
    assert_eq!(seen.health, Health::Degraded);
    for said in [
        "tls.cert_file expires within 3 day",
        "the store's certificate expires within 3 day",
        "tls-replication yes",
    ] {
        assert!(seen.note.as_str().contains(said), "{seen:?}");
    }
    assert!(!seen.note.as_str().contains("ca_file"), "{seen:?}");
}

#[test]
#[ignore = "needs redis-server"]
fn a_secret_that_others_can_read_is_refused() {
    use std::os::unix::fs::PermissionsExt as _;
    let directory = tempfile::tempdir().unwrap();
    write_certificate(directory.path(), &ca());
    let [config, password, key] =
        ["agent.toml", "password", "key"].map(|name| directory.path().join(name));
    write_secret(&password, SECRET);
    for (settings, secret) in [
        (format!("password = {SECRET:?}"), &config),
        (format!("password_file = {password:?}"), &password),
        (
            format!("[services.settings.tls]\n{}", files(directory.path())),
            &key,
        ),
    ] {
        let example = include_str!("../../../../docs/examples/agent.toml");
        write_secret(&config, &format!("{example}{settings}"));
        let loaded = tenure_agent::AgentConfig::load(&config)
            .and_then(|config| config.with_stores(&[tenure_redis::KIND]))
            .unwrap();
        assert!(!format!("{loaded:?}").contains(SECRET));
        std::fs::set_permissions(secret, std::fs::Permissions::from_mode(0o644)).unwrap();
        let refused = tenure_agent::AgentConfig::load(&config)
            .and_then(|config| config.with_stores(&[tenure_redis::KIND]))
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains(&format!("chmod 600 {}", secret.display())),
            "{refused}"
        );
    }
}
