//! How `tenure adopt` finds a Redis or Valkey, and its password.

use tenure_agent::driver::machine::{AgentAccount, MachinePart};

pub(crate) const MACHINE: MachinePart = MachinePart {
    products: &["Redis", "Valkey"],
    programs: &["redis-server", "valkey-server"],
    users: &["redis", "valkey"],
    account: AgentAccount::Existing { passwords },
    without_proxy: Some("send WAIT after their writes"),
    durable_settings: "`appendonly yes` and `appendfsync always`",
    policy: &[],
    helper: None,
};

/// Where distributions keep the configuration of Redis.
const REDIS_FILES: [&str; 3] = [
    "/etc/redis/redis.conf",
    "/etc/valkey/valkey.conf",
    "/etc/redis.conf",
];

/// The passwords in the usual configuration files of Redis.
fn passwords() -> Vec<String> {
    let read = |file: &&str| tenure_host::pinned::read_text(file.as_ref(), 4 << 20).ok();
    REDIS_FILES
        .iter()
        .filter_map(read)
        .filter_map(|text| requirepass(&text))
        .collect()
}

/// The password in the text of a `redis.conf`. The last line counts, as in Redis.
fn requirepass(text: &str) -> Option<String> {
    let value = text
        .lines()
        .rev()
        .find_map(|line| line.trim().strip_prefix("requirepass "))?
        .trim();
    let unquoted = ['"', '\'']
        .iter()
        .find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    Some(unquoted.unwrap_or(value).to_owned())
}
