//! Reading sends no write to a real Redis, and changes no file.

use tenure_agent::driver::shell::Driven;
use tenure_agent::driver::{InstanceAt, Journal};
use tenure_client::store::{Acks, Aspect, Goal, PrimaryGoal, Purpose, Store};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, ServiceName};

use crate::Redis;
use crate::facts::notes::Role;
use crate::settings::Settings;
use crate::test_server::client::Reply;
use crate::test_server::server::Server;

const FILE: &str = "save \"\"\nslowlog-log-slower-than 0\nslowlog-max-len 100000\n";

/// The beginnings of all commands in the first section of `commands.rs` that reading sends, and of
/// the test's own.
const READS: [&str; 16] = [
    "INFO",
    "ROLE",
    "CONFIG GET",
    "EXISTS tenure:probe:",
    "GET tenure:probe:",
    "CLIENT LIST",
    "CLIENT SETNAME tenure-",
    "ACL USERS",
    "ACL LIST",
    "COMMAND INFO",
    "SLOWLOG",
    "REPLICAOF tenure-tries its-rights",
    "CONFIG SET tenure-tries its-rights",
    "CLIENT KILL ID 9223372036854775807",
    "PING",
    "REPLCONF",
];

/// A server whose slow log has every command. `MONITOR` would leave out those of administrators.
fn recording() -> Server {
    let mut server = Server::stopped(&[]);
    let file = server.path().join("redis.conf");
    std::fs::write(&file, FILE).unwrap();
    server.configured_by(&file);
    server.launch();
    server
}

fn received(server: &Server) -> Vec<String> {
    let Reply::Many(entries) = server.client().ask(&["SLOWLOG", "GET", "100000"]) else {
        panic!("a list of entries");
    };
    let command = |entry: &Reply| {
        let Reply::Many(fields) = entry else {
            panic!("an entry")
        };
        let Reply::Many(words) = &fields[3] else {
            panic!("the words of a command")
        };
        Vec::from_iter(words.iter().map(Reply::text)).join(" ")
    };
    entries.iter().map(command).collect()
}

fn endpoint(server: &Server) -> Endpoint {
    Endpoint::new(&server.endpoint()).unwrap()
}

/// A store that has given its instance this role before, and that could start it.
fn store(server: &Server, role: Option<Role>) -> Driven<Redis> {
    let instance = InstanceAt {
        service: ServiceName::new("redis-server").unwrap(),
        endpoint: endpoint(server),
        directory: server.path().join("agent"),
    };
    let table = format!(
        "start = ['touch', {:?}]\nanswer_within = '10s'\nconnect_within = '10s'",
        server.path().join("started")
    );
    let settings = Settings::parse(&instance, table.parse().unwrap()).unwrap();
    let (mut journal, _) = Journal::open(&instance);
    journal.note(|notes: &mut crate::facts::notes::Notes| notes.role = role);
    Driven::new(Redis::new(instance, settings, journal))
}

/// Reads for every purpose, twice, and reports.
async fn read_everything(redis: &mut Driven<Redis>, other: &Server) {
    let primary = Goal::Primary(PrimaryGoal {
        epoch: Epoch(1),
        acks: Acks::WaitFor(1),
        members: [(NodeId(2), endpoint(other))].into(),
        pause: Some(Millis(1)),
    });
    let replica = Goal::Replica {
        epoch: Epoch(2),
        primary: endpoint(other),
        kind: tenure_core::failover::store::ReplicaKind::Member,
    };
    for goal in [&replica, &Goal::Idle, &primary, &primary] {
        let found = redis.read(Purpose::Observation).await.unwrap();
        redis.report(found);
        for aspect in [
            Aspect::Role,
            Aspect::Pause,
            Aspect::Members,
            Aspect::Position,
        ] {
            let _fails_if_stopped = redis.read(Purpose::Goal(goal, aspect)).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn reading_sends_no_write_and_changes_no_file() {
    let primary = Some(Role::Primary {
        epoch: Epoch(1),
        acks: 1,
    });
    let nowhere: &[&str] = &["REPLICAOF", "127.0.0.1", "1"];
    let fenced: &[&str] = &["CONFIG", "SET", "min-replicas-to-write", "2147483647"];
    let drifted: &[&str] = &[
        "CONFIG",
        "SET",
        "min-replicas-max-lag",
        "0",
        "replica-read-only",
        "no",
        "maxclients",
        "12",
    ];
    let states = [
        (None, vec![]),
        (primary, vec![]),
        (primary, vec![drifted]),
        (primary, vec![fenced]),
        (Some(Role::Replica), vec![nowhere, fenced]),
        (Some(Role::Replica), vec![nowhere, drifted]),
    ];
    for (role, setup) in states {
        let mut own = recording();
        let other = recording();
        for command in setup.iter().chain([&&["SLOWLOG", "RESET"][..]]) {
            assert!(own.client().ask(command).is("OK"));
        }
        let mut redis = store(&own, role);
        read_everything(&mut redis, &other).await;
        let commands = [received(&own), received(&other)].concat();
        assert!(commands.iter().any(|command| command == "INFO replication"));
        for command in commands {
            // A report turns the probe on, and its own task sends the test writes.
            let is_test_write =
                command.starts_with("SET tenure:probe:") || command.starts_with("WAIT ");
            let is_read = READS.iter().any(|read| command.starts_with(read));
            assert!(
                is_read || (is_test_write && role == primary),
                "{role:?} {setup:?}: {command}"
            );
        }
        own.kill();
        read_everything(&mut redis, &other).await;
        assert!(!own.path().join("started").exists());
        assert_eq!(
            std::fs::read_to_string(own.path().join("redis.conf")).unwrap(),
            FILE
        );
    }
}
