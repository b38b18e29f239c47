//! Backups and restores one step beside the documented path. The first test has the cases of the
//! section "Stolen keys and a restore" in `docs/guides/security.md`. Those about an instance that
//! lies are in `core/tests/failover/scenarios/restores.rs`.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{StreamExt, stream};
use tenure_client::{Client, Credentials};
use tenure_core::access::{AccessRecord, AccessRole, Principal};
use tenure_core::records::{Health, Report};
use tenure_core::state::{Command, Record};
use tenure_core::values::{Era, Incarnation, Member, Millis, Revision, Timestamp};
use tenure_identity::{CredentialsFile, PrivateKey, Signer, Succession};
use tenure_proto::v1;
use tenure_server::Backup;

use super::identities::{WAIT, client, endpoint, findings, node_of, refused, says, service};
use super::machines::Machine;
use super::raw;
use crate::simulated::simulate;

const OUT: &str = "is no longer part of the cluster";

impl Machine {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn admin(&self) -> Client {
        client(&Credentials::load(self.path("server/access/credentials.pem")).expect("a file"))
    }

    fn api(&self) -> std::net::SocketAddr {
        tenure_server::ServerConfig::load(&self.path("server.toml"))
            .expect("a file")
            .listens()[0]
            .1
    }

    /// Invites and joins a node or a user.
    async fn identity(&self, kind: &str, name: &str, options: &str) -> Credentials {
        let (token, file) = (
            self.run(&format!("invite {kind} {name} {options}")).await,
            self.path(name),
        );
        self.run(&format!("join {token} --out {}", file.display()))
            .await;
        Credentials::load(file).expect("a file")
    }

    /// Takes a backup, and returns the arguments that name it.
    async fn take_backup(&self) -> String {
        tenure_host::secret::write(&self.path("passphrase"), b"six words").expect("written");
        let source = format!(
            "{} --passphrase-file {}",
            self.path("backup").display(),
            self.path("passphrase").display()
        );
        self.run(&format!("backup {source}")).await;
        source
    }

    fn spare_port(&self) -> u16 {
        // A server takes the port after its own for Raft, without reserving it.
        let ports = testkit::ports::free_ports(2).expect("ports");
        ports
            .into_iter()
            .find(|candidate| *candidate != self.api().port() + 1)
            .expect("a port")
    }

    fn configure(&self, lines: &str) {
        let file = self.path("server.toml");
        let own = fs::read_to_string(&file).expect("a file");
        fs::write(file, format!("{lines}\n{own}")).expect("written");
    }

    async fn stops_with(&mut self, words: &str) {
        says(self.wait_for_failure().await, words);
        says(self.start_in_vain().await, words);
    }
}

struct Stolen {
    /// A reader, a program, an operator, and two nodes without services.
    keys: [Credentials; 5],
    /// What the CA's key can make for the admin ann.
    forged: Credentials,
    revoked: Credentials,
}

#[test]
fn no_stolen_key_gains_anything_before_during_or_after_a_restore() {
    simulate(async || {
        let mut server = Machine::new().found().await;
        add_silent_agent(&server).await;
        let ann = server.identity("user", "ann", "--role admin").await;
        let stolen = Stolen {
            keys: [
                server.identity("user", "rita", "--role reader").await,
                server.identity("user", "shop", "--role service").await,
                server.identity("user", "otto", "--role operator").await,
                server.identity("node", "spare-1", "").await,
                server.identity("node", "spare-2", "").await,
            ],
            forged: forge_successor(&server, &ann),
            revoked: server.identity("user", "early", "--role admin").await,
        };
        server.run("access revoke user early").await;
        let late = server.identity("user", "late", "--role reader").await;
        let token = server.run("invite user friend --role admin").await;
        let source = server.take_backup().await;
        server.run("access revoke user late").await;
        fs::copy(ann.path(), server.path("old")).expect("a copy");
        let old = Credentials::load(server.path("old")).expect("a file");
        for _ in 0..2 {
            client(&ann).access().renew(true).await.expect("renewed");
        }
        gain_nothing(&server, &stolen, Era(0)).await;
        assert!(!works(&old).await && !works(&late).await);
        Machine::new().run(&format!("join {token}")).await;

        server.daemon = None;
        says(
            server.run(&format!("recover {source} --yes --json")).await,
            "user late (reader)",
        );
        server.start("server");
        server.until("status", "[restore-waiting]").await;
        gain_nothing(&server, &stolen, Era(1)).await;
        server.until("status", "[restore-waiting]").await;
        assert!(works(&old).await && works(&late).await);
        refused(
            server
                .try_run(&format!("backup {source} --deadline 1s"))
                .await,
            "have not accepted it yet",
        );
        server.run("access set user ann role=operator").await;
        assert!(works(&ann).await, "the renewed key is readmitted");
        assert!(!works(&old).await);
        refused(
            Machine::new().try_run(&format!("join {token}")).await,
            "join token",
        );

        let _liars_remain = server.try_run("recover --yes --gone web-1").await;
        goes_away(&server, "[restore-waiting]").await;
        gain_nothing(&server, &stolen, Era(1)).await;
        assert!(!works(&old).await && works(&late).await);
        assert!(
            Machine::new()
                .try_run(&format!("join {token}"))
                .await
                .is_err()
        );
        for who in ["node spare-1", "node spare-2", "user late"] {
            server.run(&format!("access revoke {who}")).await;
        }
        assert!(!works(&late).await);
        goes_away(&server, "[claim-unproven]").await;
    });
}

async fn works(key: &Credentials) -> bool {
    findings(&client(key)).await.is_ok()
}

async fn goes_away(server: &Machine, code: &str) {
    let admin = server.admin();
    let is_gone = async || {
        findings(&admin)
            .await
            .ok()
            .filter(|text| !text.contains(code))
    };
    WAIT.eventually("the end of a finding", is_gone).await;
}

/// Adds an instance whose agent never answers, so that a restore has to wait.
async fn add_silent_agent(server: &Machine) {
    server.run("service add web kind=peers").await;
    let node = node_of(&server.identity("node", "web-1", "--services web").await);
    let mut report = Report {
        health: Health::Healthy,
        ..Report::default()
    };
    report.facts.from_agent = true;
    let member = Member {
        node,
        incarnation: Incarnation(1),
    };
    for command in [
        Command::JoinNode {
            node: node.into(),
            last: Incarnation(0),
        },
        Command::AddInstance {
            service: service("web"),
            node: node.into(),
            endpoint: endpoint("web:1"),
            preference: 100,
        },
        Command::ReportInstance {
            service: service("web"),
            member,
            expected: None,
            report,
        },
    ] {
        server
            .admin()
            .admin()
            .execute(command)
            .await
            .expect("accepted");
    }
}

/// A certificate from the real CA, which names the owner's public key as its predecessor.
fn forge_successor(server: &Machine, owner: &Credentials) -> Credentials {
    let pem = fs::read(server.path("server/access/ca.pem")).expect("the key");
    let ca = Signer {
        cluster: "prod-1".to_owned(),
        key: PrivateKey::all_in(&pem).expect("a key").remove(0),
    };
    let mut file = CredentialsFile::read(owner.path()).expect("a file");
    let (key, who) = (PrivateKey::generate().expect("a key"), owner.principal());
    let mut succession = Succession::sign(&key, &who, key.public().fingerprint()).expect("signed");
    let point = file.key.public().into_point();
    succession.0[..point.len()].copy_from_slice(&point);
    let since = Revision(Era(1).first_revision().0 - 1);
    file.chain[0] = ca
        .issue_successor(&who, &key.public(), since, &[], &[succession])
        .expect("a certificate");
    CredentialsFile { key, ..file }
        .write(&server.path("forged"))
        .expect("written");
    Credentials::load(server.path("forged")).expect("a file")
}

async fn gain_nothing(server: &Machine, stolen: &Stolen, era: Era) {
    assert!(client(&stolen.forged).access().who().await.is_err());
    refused(findings(&client(&stolen.revoked)).await, "revoked");
    let mut sessions = Vec::new();
    for key in &stolen.keys {
        let admin = client(key).admin();
        refused(
            admin
                .backup(Some("mine"), |_| Ok::<_, tenure_client::Error>(()))
                .await,
            "needs the role admin",
        );
        let needs = tenure_core::health::RecoveryNeeds::in_era(era);
        let gone = ["web-1".parse().expect("a name")].into();
        for word in needs
            .confirmation(gone)
            .into_iter()
            .chain(needs.next_era(Some(Era(90))))
        {
            refused(admin.execute(word).await, "needs the role");
        }
        if let Principal::Node(node) = key.principal() {
            let lie = v1::Heartbeat {
                session: u64::MAX,
                sequence: 1,
                furthest_revision: Era(90).first_revision().0,
                has_leader: Some(false),
                ..Default::default()
            };
            let lie = v1::MemberMessage {
                kind: Some(v1::member_message::Kind::Heartbeat(lie)),
            };
            let mut session = v1::session_client::SessionClient::new(raw::channel(
                server.api(),
                &raw::security(key),
            ));
            let messages = stream::iter([raw::hello(node), lie]).chain(stream::pending());
            sessions.push(session.attend(messages).await.expect("a session"));
        }
    }
    let admin = server.admin();
    let are_named = async || {
        findings(&admin)
            .await
            .ok()
            .filter(|text| text.matches("[claim-unproven]").count() == 2)
    };
    WAIT.eventually("a finding about each liar", are_named)
        .await;
    let status = admin
        .admin()
        .status(tenure_client::Consistency::Linearizable)
        .await;
    assert_eq!(status.expect("a status").header.revision.era(), era);
}

#[test]
fn a_changed_backup_is_refused_with_the_passphrase_and_with_the_key() {
    simulate(async || {
        let mut server = Machine::new().found().await;
        let rita = server
            .identity("user", "rita", "--role reader")
            .await
            .principal();
        let (source, file) = (server.take_backup().await, server.path("backup"));
        says(
            server.run(&format!("recover {source} --drill")).await,
            "The drill has passed",
        );
        refused(
            server
                .try_run(&format!("recover {} --drill", file.display()))
                .await,
            "You will need a copy of access/ca.pem",
        );
        server.run("node add still-alive").await;
        server.daemon = None;

        let Backup {
            mut label,
            mut state,
            ..
        } = Backup::read(&file).expect("a backup");
        let mut identity = (*state.access().identities[&rita]).clone();
        identity.rights.role = AccessRole::Admin;
        state.put(Record::Access(AccessRecord::Identity(identity.into())));
        for words in ["was changed after it was written", "has no passphrase"] {
            let forged = label
                .clone()
                .encode_backup(state.clone(), |_, _| Ok(()))
                .expect("encoded");
            fs::write(&file, forged.concat()).expect("written");
            for command in ["backup --check", "recover --drill", "recover --yes"] {
                refused(server.try_run(&format!("{command} {source}")).await, words);
            }
            refused(
                server
                    .try_run(&format!("recover --yes {}", file.display()))
                    .await,
                "was not signed",
            );
            says(
                server
                    .run(&format!("backup --check {}", file.display()))
                    .await,
                "cannot tell",
            );
            label.keys.clear();
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts processes"]
async fn a_server_without_its_directory_gives_a_backup_that_restores_all_settings() {
    let mut old = Machine::new().found().await;
    let port = old.spare_port();
    let (paged, backups) = (old.path("paged-with-a-secret"), old.path("backups"));
    old.configure(&format!(
        "dns.listen = '{}:{port}'\nbackup = {{ dir = {backups:?}, every = '1s' }}\n\
         hooks = [{{ name = 'page', events = ['paused'], program = ['/bin/touch', {paged:?}] }}]",
        old.api().ip()
    ));
    old.start("server");
    old.until("history", "settings").await;
    old.run(&format!(
        "join {}",
        old.run("invite user ann --role admin").await
    ))
    .await;
    fs::remove_dir_all(old.path("server")).expect("deleted");
    let ann = client(&Credentials::load(old.path("credentials.pem")).expect("a file"));
    refused(
        ann.admin().checkpoint(tenure_client::Target::Any).await,
        "the checkpoint was not written",
    );
    let source = old.take_backup().await;
    old.until("status", "[data-directory-lost]").await;
    assert!(
        !String::from_utf8_lossy(&fs::read(old.path("backup")).expect("a file"))
            .contains("a-secret")
    );
    old.daemon = None;
    let _never_written = fs::remove_dir_all(&backups);

    let (mut new, mut second) = (Machine::new(), Machine::new());
    new.set_up(&format!("recover {source} --yes")).await;
    new.start("server");
    new.until("access who", " valid ").await;
    second
        .set_up(&format!("join {}", new.run("invite server").await))
        .await;
    second.start("server");
    for machine in [&new, &second] {
        WAIT.eventually("the DNS port", async || {
            TcpStream::connect((machine.api().ip(), port)).ok()
        })
        .await;
    }
    new.run("pause --cluster --reason test").await;
    WAIT.eventually("the hook and a backup", async || {
        (paged.exists() && backups.exists()).then_some(())
    })
    .await;

    WAIT.eventually("the removal", async || {
        new.try_run("raft remove 102").await.ok()
    })
    .await;
    second.stops_with(OUT).await;
    refused(
        second
            .try_run(&format!("join {}", new.run("invite server").await))
            .await,
        OUT,
    );
}

#[test]
fn a_server_without_its_key_does_not_start() {
    simulate(async || {
        let mut server = Machine::new().found().await;
        server.daemon = None;
        for file in ["credentials.pem", "ca.pem"] {
            fs::remove_file(server.path("server/access").join(file)).expect("deleted");
            server.start("server");
            server.stops_with("credentials.pem is missing").await;
        }
    });
}

#[test]
fn a_lagging_server_replaces_no_newer_backup() {
    simulate(async || {
        let server = Machine::new().found().await;
        server.take_backup().await;
        let Backup {
            mut label, state, ..
        } = Backup::read(&server.path("backup")).expect("a backup");
        server.run("node add later").await;
        server.take_backup().await;
        label.may_be_stale = true;
        let mut new = tenure_server::NewBackup::create(&server.path("backup")).expect("a file");
        new.write(
            &label
                .encode_backup(state, |_, _| Ok(()))
                .expect("encoded")
                .concat(),
        )
        .expect("written");
        refused(new.finish(drop), "The file was kept");
    });
}

#[test]
fn a_new_ca_replaces_the_configured_one_and_the_plan_names_a_way_back_to_the_old_one() {
    simulate(async || {
        const WARNING: &str = "This server has the key of a CA that the backup does not know";
        let mut server = Machine::new().found().await;
        let (keys, stolen) = (
            server.path("server/access/ca.pem"),
            server.path("stolen.pem"),
        );
        let source = server.take_backup().await;
        server.daemon = None;
        assert!(
            !server
                .run(&format!("recover {source} --yes --json"))
                .await
                .contains(WARNING)
        );
        fs::copy(&keys, &stolen).expect("a copy");
        server.configure(&format!("access.ca_file = {stolen:?}"));
        server
            .run(&format!("recover {source} --new-ca --yes"))
            .await;
        server.start("server");
        server.until("access who", " valid ").await;
        let [keys, stolen] = [keys, stolen].map(|path| fs::read_to_string(path).expect("a key"));
        assert!(!keys.contains(&stolen));

        server.daemon = None;
        says(
            server.run(&format!("recover {source} --yes --json")).await,
            WARNING,
        );
    });
}

#[test]
fn a_directory_does_not_pass_for_a_backup() {
    simulate(async || {
        let mut server = Machine::new().found().await;
        let (source, file) = (server.take_backup().await, server.path("backup"));
        server.daemon = None;
        fs::remove_file(&file).expect("deleted");
        fs::rename(server.path("server"), &file).expect("moved");
        for command in ["recover --drill", "recover --yes"] {
            for source in [source.clone(), file.display().to_string()] {
                refused(
                    server.try_run(&format!("{command} {source}")).await,
                    "is a directory, not a backup",
                );
            }
            refused(
                server
                    .try_run(&format!("{command} {source} --directory"))
                    .await,
                "the passphrase proves nothing",
            );
        }
        server
            .run(&format!("recover --yes --directory {}", file.display()))
            .await;
    });
}

#[test]
fn of_two_backups_to_one_path_neither_takes_the_file_of_the_other() {
    simulate(async || {
        let server = Machine::new().found().await;
        server.take_backup().await;
        let bytes = fs::read(server.path("backup")).expect("a file");
        let file = server.path("twice");
        let [mut first, mut second] =
            [(); 2].map(|()| tenure_server::NewBackup::create(&file).expect("a file"));
        first.write(&bytes).expect("written");
        first
            .finish(drop)
            .expect_err("the second attempt has replaced it");
        second.write(&bytes).expect("written");
        second
            .finish(drop)
            .expect("the first attempt has left it alone");
    });
}

#[test]
fn a_saved_backup_ends_the_warning() {
    simulate(async || {
        let mut server = Machine::new().found().await;
        server.ahead = 2 * 86_400;
        server.start("server");
        server.until("status", "has never been backed up").await;
        server.take_backup().await;
        goes_away(&server, "[backup-overdue]").await;

        server.run("access ca rotate").await;
        server.until("status", "older than the rotation").await;
        server
            .run(&format!("backup {}", server.path("after").display()))
            .await;
        goes_away(&server, "[backup-overdue]").await;
    });
}

#[test]
fn a_backup_that_began_before_a_rotation_does_not_count_as_after_it() {
    simulate(async || {
        let server = Machine::new().found().await;
        let minute_ago = SystemTime::now() - Duration::from_secs(60);
        let began = minute_ago.duration_since(UNIX_EPOCH).expect("after 1970");
        server.run("access ca rotate").await;
        let began = Timestamp(Millis::from(began).0);
        let confirmed = server.admin().admin().confirm_backup(began).await;
        confirmed.expect("the server notes it");
        server.until("status", "older than the rotation").await;
    });
}

#[test]
fn a_scheduled_backup_follows_a_rotation_despite_a_restart() {
    simulate(async || {
        let mut server = Machine::new().found().await;
        let backups = server.path("backups");
        let has = async |count| {
            let files = fs::read_dir(&backups).ok()?.flatten();
            let whole = files.filter(|entry| {
                entry
                    .path()
                    .extension()
                    .is_some_and(|extension| extension == "backup")
            });
            (whole.count() == count).then_some(())
        };
        server.configure(&format!("backup.dir = {backups:?}"));
        server.start("server");
        WAIT.eventually("the first backup", async || has(1).await)
            .await;
        server.run("access ca rotate").await;
        server.start("server");
        WAIT.eventually("the second backup", async || has(2).await)
            .await;
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts processes"]
async fn a_quorum_that_misses_a_server_and_all_agents_names_no_primary() {
    let (mut server, mut missing) = (Machine::new().found().await, Machine::new());
    missing
        .set_up(&format!("join {}", server.run("invite server").await))
        .await;
    add_silent_agent(&server).await;
    let (dns, backups) = (
        format!("{}:{}", server.api().ip(), server.spare_port()),
        server.path("backups"),
    );
    server.configure(&format!(
        "dns.listen = '{dns}'\nbackup = {{ dir = {backups:?}, every = '1s' }}"
    ));
    server.start("server");
    // Only a server with a quorum writes scheduled backups.
    WAIT.eventually("a second backup", async || {
        fs::read_dir(&backups).ok()?.nth(1)
    })
    .await
    .expect("a file");
    assert!(TcpStream::connect(&dns).is_err());
    missing.start("server");
    WAIT.eventually("the DNS port", async || TcpStream::connect(&dns).ok())
        .await;
}
