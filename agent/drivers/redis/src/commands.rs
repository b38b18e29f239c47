//! Every command that Tenure sends to Redis, with the reason for it and the ACL right that it
//! needs.
//!
//! There are three kinds, in three sections. Only this file can construct them, and connections
//! send nothing else, so this file is all that an audit has to read. If you add a command, add its
//! right to `docs/reference/redis.md`.
//!
//! 1. A [`Query`] changes neither data nor settings. Anybody may send one. Three of them look like
//!    writes, but concern only the agent's own connections: [`name_connection`],
//!    [`discard_abandoned_steps`] and [`try_rights`]. A fourth,
//!    [`get_probe_key_despite_staleness`], puts a setting back at once.
//! 2. A [`Change`] needs a `WriteAccess`, which only a step, the fence and `tenure service leave`
//!    have.
//! 3. A [`Signal`] writes the agent's own key or channel, to see that writes are replicated. The
//!    probe's task and the durable proxies send these without a step. They also send [`unblock`],
//!    which concerns only a proxy's own connections.
//!
//! A proxy also repeats commands for its clients, with their own logins (`proxy/session.rs`).

use std::marker::PhantomData;
use std::time::Duration;

use tenure_core::values::{Millis, ServiceName};

use crate::facts::{CLOSED, FENCED, KEY_PREFIX, NOWHERE, acks};

/// The name and the arguments of one command. They may contain a password.
pub(crate) type Words = Vec<String>;

/// Commands that are sent together, and answered in the same order.
#[derive(Clone, Default)]
pub(crate) struct Batch<Kind>(Vec<Words>, PhantomData<Kind>);

/// Commands that only read.
pub(crate) type Query = Batch<Reads>;
/// Commands of which some change the instance.
pub(crate) type Change = Batch<Writes>;
/// A test write or a barrier.
pub(crate) type Signal = Batch<Signals>;

#[derive(Clone, Default)]
pub(crate) struct Reads;
#[derive(Clone, Default)]
pub(crate) struct Writes;
#[derive(Clone)]
pub(crate) struct Signals;

impl<Kind> Batch<Kind> {
    fn of(words: &[&str]) -> Self {
        let command = words.iter().map(|word| (*word).to_owned()).collect();
        Self(vec![command], PhantomData)
    }

    /// These commands, followed by those of `next`.
    pub(crate) fn and(mut self, next: impl Into<Self>) -> Self {
        self.push(next);
        self
    }

    pub(crate) fn push(&mut self, next: impl Into<Self>) {
        self.0.extend(next.into().0);
    }

    pub(crate) fn commands(&self) -> &[Words] {
        &self.0
    }
}

/// A change may come with the reads that prove it.
impl From<Query> for Change {
    fn from(query: Query) -> Self {
        Self(query.0, PhantomData)
    }
}

/// So may a signal.
impl From<Query> for Signal {
    fn from(query: Query) -> Self {
        Self(query.0, PhantomData)
    }
}

/// The name of the connection for steps.
pub(crate) const STEPS_NAME: &str = "tenure-steps";
/// The name of the probe's connection. Its `WAIT` must not make an orderly fence lift its pause.
pub(crate) const PROBE_NAME: &str = "tenure-probe";
/// How the name of the barrier's connection begins. By it the primary's agent knows the proxies.
pub(crate) const BARRIER_NAME: &str = "tenure-barrier";

/// What the agent asks of the durable proxies before the pause of a switchover.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PauseStage {
    /// Forward no more requests.
    Stop,
    /// Deliver the last replies.
    Deliver,
}

impl PauseStage {
    /// It begins like the probe's key, so a former primary's announcements do not count as writes
    /// of its own.
    pub(crate) fn channel(self) -> &'static str {
        match self {
            Self::Stop => "tenure:probe:stop",
            Self::Deliver => "tenure:probe:deliver",
        }
    }
}

/// Redis must not end the pause of a promotion or of a fence by itself: it would take writes
/// without replicas, or beside its successor.
pub(crate) const ENDLESS: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The only key that the agent writes.
fn probe_key(service: &ServiceName) -> String {
    format!("{KEY_PREFIX}{service}")
}

// Section 1: reads.

/// Logs in on a connection that carries a stream. The Redis library sends the same on all others.
/// Needs no right.
pub(crate) fn auth(username: Option<&str>, password: &str) -> Query {
    match username {
        Some(username) => Query::of(&["AUTH", username, password]),
        None => Query::of(&["AUTH", password]),
    }
}

/// Names the agent's own connection, so that other agents recognize it. Needs `+client|setname`.
pub(crate) fn name_connection(name: &str) -> Query {
    Query::of(&["CLIENT", "SETNAME", name])
}

/// Closes an earlier connection with the name [`STEPS_NAME`], and so discards the commands that the
/// agent has abandoned there. Without this, one of them could take effect after a read. It is for
/// no other connection. Needs `+client|kill`.
pub(crate) fn discard_abandoned_steps(connection: u64) -> Query {
    Query::of(&["CLIENT", "KILL", "ID", &connection.to_string()])
}

/// Reads one section of `INFO`, such as the role and the position in `replication`. Needs `+info`.
pub(crate) fn info(section: &'static str) -> Query {
    Query::of(&["INFO", section])
}

/// Reads the default sections of `INFO`, for `tenure adopt` and `tenure check`. Needs `+info`.
pub(crate) fn whole_info() -> Query {
    Query::of(&["INFO"])
}

/// Reads the state of a replica's link, which `INFO` shows only as up or down. Needs `+role`.
pub(crate) fn role() -> Query {
    Query::of(&["ROLE"])
}

/// Reads one parameter. Needs `+config|get`.
pub(crate) fn get_parameter(name: &'static str) -> Query {
    Query::of(&["CONFIG", "GET", name])
}

/// Asks whether the probe's key is among the keys, because it does not count as data. Needs
/// `+exists`.
pub(crate) fn has_probe_key(service: &ServiceName) -> Query {
    Query::of(&["EXISTS", &probe_key(service)])
}

/// Reads the latest test write that an instance has. It dates the loss in a failover. Needs `+get`.
pub(crate) fn get_probe_key(service: &ServiceName) -> Query {
    Query::of(&["GET", &probe_key(service)])
}

/// Like [`get_probe_key`], for a replica that refuses reads while its link is down. The answer is
/// the second one. Redis works through one packet before it serves another client, so no
/// application gets a stale read. Needs `+config|set`.
pub(crate) fn get_probe_key_despite_staleness(service: &ServiceName) -> Query {
    let serve_stale_data = |value| Query::of(&["CONFIG", "SET", "replica-serve-stale-data", value]);
    serve_stale_data("yes")
        .and(get_probe_key(service))
        .and(serve_stale_data("no"))
}

/// Lists all connections, to find the mark of another agent. Needs `+client|list`.
pub(crate) fn list_connections() -> Query {
    Query::of(&["CLIENT", "LIST"])
}

/// Lists the connections of clients and agents. Needs `+client|list`.
pub(crate) fn list_clients() -> Query {
    Query::of(&["CLIENT", "LIST", "TYPE", "normal"])
}

/// Makes Redis show each command on this connection, with the address of its client. Needs
/// `+monitor`.
pub(crate) fn monitor() -> Query {
    Query::of(&["MONITOR"])
}

/// Lists the connections of replicas, with the account of each. Needs `+client|list`.
pub(crate) fn list_replicas() -> Query {
    Query::of(&["CLIENT", "LIST", "TYPE", "replica"])
}

/// Lists these connections, for which Redis does not have to walk through all its clients. Needs
/// `+client|list`.
pub(crate) fn list_by_id(connections: &[u64]) -> Query {
    let ids = Vec::from_iter(connections.iter().map(u64::to_string));
    let mut words = vec!["CLIENT", "LIST", "ID"];
    words.extend(ids.iter().map(String::as_str));
    Query::of(&words)
}

/// Lists the names of the users, to find the replicas' accounts. Needs `+acl|users`.
pub(crate) fn list_users() -> Query {
    Query::of(&["ACL", "USERS"])
}

/// Lists the users with their rules, to warn if the instances differ in them. Needs the optional
/// `+acl|list`.
pub(crate) fn list_user_rules() -> Query {
    Query::of(&["ACL", "LIST"])
}

/// Asks whether Redis knows these commands, and which of them write. Needs the optional
/// `+command|info`.
pub(crate) fn describe_commands(names: &[&str]) -> Query {
    Query::of(&[&["COMMAND", "INFO"], names].concat())
}

/// Reads the latest slow commands, to name the one that has blocked Redis. Needs the optional
/// `+slowlog|get`.
pub(crate) fn slow_log() -> Query {
    Query::of(&["SLOWLOG", "GET", "8"])
}

/// How many commands [`try_rights`] has.
pub(crate) const RIGHTS_TRIED: usize = 4;

/// These change nothing, but need the same rights as a failover. Two of them end in an error. Needs
/// `+replicaof`, `+config|set`, `+client|kill` and `+client|setname`.
pub(crate) fn try_rights() -> Query {
    Query::of(&["REPLICAOF", "tenure-tries", "its-rights"])
        .and(Query::of(&["CONFIG", "SET", "tenure-tries", "its-rights"]))
        .and(Query::of(&["CLIENT", "KILL", "ID", "9223372036854775807"]))
        .and(name_connection("tenure-tries"))
}

/// Runs an empty transaction, and then opens one for [`to_queue`]. Needs `+multi` and `+exec`.
pub(crate) fn open_transaction() -> Query {
    Query::of(&["MULTI"])
        .and(Query::of(&["EXEC"]))
        .and(Query::of(&["MULTI"]))
}

/// The other commands of a failover, by their rights. Redis checks the right when it queues a
/// command. These are sent only inside an open transaction, which ends with its connection and is
/// never executed.
pub(crate) fn to_queue() -> [(&'static str, Query); 7] {
    [
        ("+client|pause", Query::of(&["CLIENT", "PAUSE", "0"])),
        ("+client|unpause", Query::of(&["CLIENT", "UNPAUSE"])),
        ("+client|list", list_replicas()),
        ("+wait", Query::of(&["WAIT", "0", "1"])),
        ("+acl|users", list_users()),
        (
            "+acl|setuser",
            Query::of(&["ACL", "SETUSER", "tenure-tries", "its-rights"]),
        ),
        (
            "+acl|deluser",
            Query::of(&["ACL", "DELUSER", "tenure-tries"]),
        ),
    ]
}

/// Waits until replicas have acknowledged a test write or a barrier. Needs `+wait`.
pub(crate) fn wait(replicas: u32, within: Duration) -> Query {
    Query::of(&[
        "WAIT",
        &replicas.to_string(),
        &Millis::from(within).0.to_string(),
    ])
}

/// Waits until the primary and its replicas have synced a barrier to their append-only files. Only
/// a proxy with `wait_aof` sends it, and needs the right to `WAITAOF` for it.
pub(crate) fn wait_for_sync(replicas: u32, within: Duration) -> Query {
    let timeout = Millis::from(within).0.to_string();
    Query::of(&["WAITAOF", "1", &replicas.to_string(), &timeout])
}

/// Lets a durable proxy hear of the pause of a switchover. Needs `+subscribe`.
pub(crate) fn subscribe_to_pauses() -> Query {
    Query::of(&[
        "SUBSCRIBE",
        PauseStage::Stop.channel(),
        PauseStage::Deliver.channel(),
    ])
}

/// Says that a durable proxy has finished a stage. Needs `+unsubscribe`.
pub(crate) fn leave_stage(stage: PauseStage) -> Query {
    Query::of(&["UNSUBSCRIBE", stage.channel()])
}

/// Counts the durable proxies that have not finished a stage. Needs `+pubsub|numsub`.
pub(crate) fn count_unfinished(stage: PauseStage) -> Query {
    Query::of(&["PUBSUB", "NUMSUB", stage.channel()])
}

/// Counts the Sentinels that monitor the instance. Needs `+pubsub|numsub`.
pub(crate) fn count_sentinels() -> Query {
    Query::of(&["PUBSUB", "NUMSUB", "__sentinel__:hello"])
}

/// Asks a Sentinel for a primary, its replicas and the other Sentinels. Only
/// `tenure import sentinel` sends this.
pub(crate) fn sentinel_view(primary: &str) -> Query {
    Query::of(&["SENTINEL", "MASTER", primary])
        .and(Query::of(&["SENTINEL", "REPLICAS", primary]))
        .and(Query::of(&["SENTINEL", "SENTINELS", primary]))
}

/// Chooses the database of the agent's own connection, for a comparison of data. Needs the optional
/// `+select`.
pub(crate) fn select(database: u32) -> Query {
    Query::of(&["SELECT", &database.to_string()])
}

/// Lists some keys of a former primary, for that comparison. Needs the optional `+scan`.
pub(crate) fn scan(cursor: &str) -> Query {
    Query::of(&["SCAN", cursor, "COUNT", "100"])
}

/// Estimates the size of a value, so that the comparison reads no large one. Needs the optional
/// `+memory|usage`.
pub(crate) fn memory_usage(key: &str) -> Query {
    Query::of(&["MEMORY", "USAGE", key, "SAMPLES", "100"])
}

/// Reads the value of a key, for that comparison. Needs the optional `+dump`, and the right to read
/// all keys.
pub(crate) fn dump_key(key: &str) -> Query {
    Query::of(&["DUMP", key])
}

/// Reads whether a key exists and when it expires, for that comparison. Needs the optional
/// `+pexpiretime`.
pub(crate) fn get_expiry(key: &str) -> Query {
    Query::of(&["PEXPIRETIME", key])
}

/// Reads the functions, which a resync replaces too. Needs the optional `+function|dump`.
pub(crate) fn dump_functions() -> Query {
    Query::of(&["FUNCTION", "DUMP"])
}

// Section 2: writes. First the settings.

/// Sets one parameter. `docs/reference/redis.md` lists those that the agent corrects. Needs
/// `+config|set`.
pub(crate) fn set_parameter(name: &'static str, value: &str) -> Change {
    Change::of(&["CONFIG", "SET", name, value])
}

/// Sets how many replicas a write needs, and how recently Redis must have heard from them. Without
/// the second setting, Redis ignores the first. Needs `+config|set`.
pub(crate) fn require_replicas(count: &str, max_lag_s: u64) -> Change {
    set_parameter("min-replicas-max-lag", &max_lag_s.to_string())
        .and(set_parameter("min-replicas-to-write", count))
}

/// Tells the durable proxies for how many replicas a reply must wait. Needs `+config|set`.
pub(crate) fn show_acks(count: u32) -> Change {
    set_parameter(acks::PARAMETER, &acks::shown(count))
}

/// Saves the data as configured, and ends the process. Needs `+shutdown`.
pub(crate) fn shut_down() -> Change {
    Batch::of(&["SHUTDOWN"])
}

/// Makes the instance refuse every write, as a replica and as a primary. Needs `+config|set`.
pub(crate) fn refuse_writes(max_lag_s: u64) -> Change {
    set_parameter("replica-read-only", "yes").and(require_replicas(FENCED, max_lag_s))
}

/// Sets the login with which a replica connects to its primary. Needs `+config|set`.
pub(crate) fn set_replication_login(user: &str, password: &str) -> Change {
    set_parameter("masteruser", user).and(set_parameter("masterauth", password))
}

/// Takes the login away, so that the replica cannot copy a restarted primary by itself. Needs
/// `+config|set`.
pub(crate) fn close_replication_login() -> Change {
    set_replication_login(CLOSED, CLOSED)
}

// Roles.

/// Makes the instance a primary. That alone does not lift the fence. Needs `+replicaof`.
pub(crate) fn become_primary() -> Change {
    Change::of(&["REPLICAOF", "NO", "ONE"])
}

/// The first test write of an epoch, during the pause of a promotion. Redis takes up the paused
/// writers only after the whole batch, so they go on waiting. Needs `+set`.
pub(crate) fn record_epoch(service: &ServiceName, value: &str) -> Change {
    unpause()
        .and(Change::of(&["SET", &probe_key(service), value]))
        .and(pause(ENDLESS))
}

/// Points the instance at a primary, whose data may replace its own. Needs `+replicaof`.
pub(crate) fn replicate_from(host: &str, port: u16) -> Change {
    Change::of(&["REPLICAOF", host, &port.to_string()])
}

/// Makes the instance a replica of [`NOWHERE`], which keeps its data and its position. Needs
/// `+replicaof`.
pub(crate) fn detach() -> Change {
    replicate_from(NOWHERE.0, NOWHERE.1)
}

/// Aborts somebody's `FAILOVER`, which pauses all writes while it waits. Needs the optional
/// `+failover`.
pub(crate) fn abort_failover() -> Change {
    Change::of(&["FAILOVER", "ABORT"])
}

/// Asks for the replication stream from an offset on, or for all data, to save the writes that the
/// primary lacks. Redis may fork for it, and may begin a new replication history. Needs `+psync`.
pub(crate) fn request_stream(from: Option<(&str, u64)>) -> Change {
    match from {
        Some((history, offset)) => Change::of(&["PSYNC", history, &offset.to_string()]),
        None => Change::of(&["PSYNC", "?", "-1"]),
    }
}

// The fence.

/// The places of the answers that prove a fence, in [`fence`] and in [`orderly_fence`].
pub(crate) const FENCE_SETTING: usize = 5;
pub(crate) const FENCE_REPLICATION: usize = 6;

/// The fence outside a switchover. The instance becomes a replica of nowhere. It refuses writes
/// with the error that clients know from any failover. It accepts no replicas, and disconnects
/// clients that wait for an acknowledgement. If an operator makes it a primary by hand, it still
/// refuses writes.
pub(crate) fn fence(max_lag_s: u64) -> Change {
    refuse_writes(max_lag_s)
        .and(detach())
        .and(Change::of(&["CLIENT", "KILL", "TYPE", "replica"]))
        .and(proof_of_fence())
        .and(unpause())
}

/// The fence in a switchover. The instance stays a primary, and its replicas stay attached. The
/// fence is a pause without an end, as in Redis's own `FAILOVER`. No key expires in it either;
/// these deletions would cost a full resync.
pub(crate) fn orderly_fence(max_lag_s: u64) -> Change {
    refuse_writes(max_lag_s)
        .and(pause(ENDLESS))
        .and(set_parameter("min-replicas-max-lag", "0"))
        .and(proof_of_fence())
}

fn proof_of_fence() -> Query {
    get_parameter("min-replicas-to-write").and(info("replication"))
}

/// Ends a script that keeps Redis from obeying a fence. Needs `+script|kill` and `+function|kill`.
pub(crate) fn kill_scripts() -> Change {
    Change::of(&["SCRIPT", "KILL"]).and(Change::of(&["FUNCTION", "KILL"]))
}

// Clients.

/// Makes writers wait, so that they see no error while the role moves. Needs `+client|pause`.
pub(crate) fn pause(lasting: Duration) -> Change {
    Change::of(&[
        "CLIENT",
        "PAUSE",
        &Millis::from(lasting).0.to_string(),
        "WRITE",
    ])
}

/// Ends a pause. Needs `+client|unpause`.
pub(crate) fn unpause() -> Change {
    Change::of(&["CLIENT", "UNPAUSE"])
}

/// Tells the durable proxies that a pause is about to begin. Needs `+publish`.
pub(crate) fn announce_pause(stage: PauseStage) -> Change {
    Change::of(&["PUBLISH", stage.channel(), "soon"])
}

/// Closes the connection of a paused writer, or of a replica that is no member. Needs
/// `+client|kill`.
pub(crate) fn disconnect(connection: u64) -> Change {
    Change::of(&["CLIENT", "KILL", "ID", &connection.to_string()])
}

/// Closes the connections of a former primary's clients, so that they look for the new one.
/// Replicas, subscribers and the connection that sends this stay. Needs `+client|kill`.
pub(crate) fn disconnect_clients() -> Change {
    Change::of(&["CLIENT", "KILL", "TYPE", "normal"])
}

/// Does the same for subscribers. Needs `+client|kill`.
pub(crate) fn disconnect_subscribers() -> Change {
    Change::of(&["CLIENT", "KILL", "TYPE", "pubsub"])
}

/// Cuts a released replica's link, to prove that its former login works. Needs `+client|kill`.
pub(crate) fn disconnect_primary() -> Change {
    Change::of(&["CLIENT", "KILL", "TYPE", "master"])
}

/// Closes a replica's link at the primary.
pub(crate) fn disconnect_account(account: &str) -> Change {
    Change::of(&["CLIENT", "KILL", "USER", account])
}

// The replicas' accounts.

/// Makes a replica's account, or restores its rights. This does not change its passwords. Needs
/// `+acl|setuser`.
#[rustfmt::skip]
pub(crate) fn make_account(account: &str) -> Change {
    Change::of(&[
        "ACL", "SETUSER", account, "on", "resetkeys", "resetchannels", "-@all", "+psync", "+sync", "+replconf", "+ping",
    ])
}

/// Replaces the password of a replica's account, right before the replica attaches. Needs
/// `+acl|setuser`.
pub(crate) fn set_account_password(account: &str, password: &str) -> Change {
    Change::of(&[
        "ACL",
        "SETUSER",
        account,
        "resetpass",
        &format!(">{password}"),
    ])
}

/// Deletes a replica's account, which disconnects the replica and locks it out. Needs
/// `+acl|deluser`.
pub(crate) fn delete_account(account: &str) -> Change {
    Change::of(&["ACL", "DELUSER", account])
}

// A release.

/// Removes the probe's key at a release. Needs `+set`, or the optional `+del` while Redis's memory
/// is full.
pub(crate) fn remove_probe_key(service: &ServiceName) -> Change {
    let key = probe_key(service);
    Change::of(&["SET", &key, "", "PX", "1"]).and(Change::of(&["DEL", &key]))
}

// Section 3: test writes and barriers.

/// The test write, which proves that the primary takes writes. Needs `+set`.
pub(crate) fn set_probe_key(service: &ServiceName, value: &str) -> Signal {
    Signal::of(&["SET", &probe_key(service), value])
}

/// The barrier of a durable proxy: an empty message that moves the replication offset. Every
/// version of Redis can replicate it. Its channel has the empty name, which not even `PSUBSCRIBE *`
/// matches; a subscriber behind the proxy would otherwise need a barrier for each barrier. Needs
/// `+publish`, and the rule `&` for that channel.
pub(crate) fn barrier() -> Signal {
    Signal::of(&["PUBLISH", "", ""])
}

/// Makes a proxy's own connection answer its blocked command as if the time were over. That answer
/// shows that the command has taken nothing. Needs `+client|unblock`.
pub(crate) fn unblock(connection: u64) -> Signal {
    Signal::of(&["CLIENT", "UNBLOCK", &connection.to_string(), "TIMEOUT"])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn the_manual_names_every_right() {
        let manual = include_str!("../../../../docs/reference/redis.md");
        let code = include_str!("commands.rs").split('`').skip(1).step_by(2);
        let rights = Vec::from_iter(code.filter(|span| span.starts_with('+')));
        assert!(rights.contains(&"+replicaof"), "{rights:?}");
        for right in rights {
            let in_table = right.replace('|', "\\|");
            assert!(
                manual.contains(right) || manual.contains(&in_table),
                "{right}"
            );
        }
    }

    fn files_with(directory: &Path, words: &[&str], found: &mut Vec<String>) {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                files_with(&path, words, found);
                continue;
            }
            let text = std::fs::read_to_string(&path).unwrap();
            if !path.ends_with("commands.rs") && words.iter().any(|word| text.contains(word)) {
                found.push(path.display().to_string());
            }
        }
    }

    /// The connection accepts only this file's types. Another file would have to go around it.
    #[test]
    fn only_the_connection_can_send_a_command() {
        let mut found = Vec::new();
        let ways = [
            "Pipeline",
            "redis::cmd",
            "redis::pipe",
            "redis::Client",
            "Cmd",
            "MultiplexedConnection",
            "dyn Wire",
        ];
        files_with(Path::new("src"), &ways, &mut found);
        assert_eq!(found, ["src/connection/mod.rs"]);
    }
}
