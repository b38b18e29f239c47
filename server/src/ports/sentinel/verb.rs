//! Finds the command of a request. Clients match on the errors, so these are Sentinel's own.

use super::resp::{Reply, Word};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Auth,
    Hello,
    Ping,
    Quit,
    Help,
    ClientId,
    GetName,
    SetName,
    SetInfo,
    Subscribe(Topic),
    Unsubscribe(Topic),
    ClientInfo,
    WhoAmI,
    CommandCount,
    /// The answer is an empty list.
    Nothing,
    FlushConfig,
    Reset,
    Set,
    Role,
    Info,
    MyId,
    Config,
    Primaries,
    Address,
    About(Question),
}

/// The kind of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Channel,
    Pattern,
}

/// A command that fails for an unknown service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Question {
    Primary,
    Replicas,
    Servers,
    Quorum,
    Failover,
}

const MANY: usize = usize::MAX;

/// The name of each command, and its least and greatest number of arguments.
#[rustfmt::skip]
const VERBS: &[(&str, usize, usize, Verb)] = &[
    ("auth", 1, MANY, Verb::Auth),
    ("hello", 0, MANY, Verb::Hello),
    ("ping", 0, 1, Verb::Ping),
    ("quit", 0, MANY, Verb::Quit),
    ("role", 0, 0, Verb::Role),
    ("info", 0, MANY, Verb::Info),
    ("subscribe", 1, MANY, Verb::Subscribe(Topic::Channel)),
    ("psubscribe", 1, MANY, Verb::Subscribe(Topic::Pattern)),
    ("unsubscribe", 0, MANY, Verb::Unsubscribe(Topic::Channel)),
    ("punsubscribe", 0, MANY, Verb::Unsubscribe(Topic::Pattern)),
    ("client|help", 0, 0, Verb::Help),
    ("client|id", 0, 0, Verb::ClientId),
    ("client|getname", 0, 0, Verb::GetName),
    ("client|setname", 1, 1, Verb::SetName),
    ("client|setinfo", 2, 2, Verb::SetInfo),
    ("client|info", 0, 0, Verb::ClientInfo),
    ("client|list", 0, MANY, Verb::ClientInfo),
    ("acl|whoami", 0, 0, Verb::WhoAmI),
    ("command|count", 0, 0, Verb::CommandCount),
    ("command|docs", 0, MANY, Verb::Nothing),
    ("sentinel|pending-scripts", 0, 0, Verb::Nothing),
    ("sentinel|info-cache", 0, MANY, Verb::Nothing),
    ("sentinel|flushconfig", 0, 0, Verb::FlushConfig),
    ("sentinel|reset", 1, 1, Verb::Reset),
    ("sentinel|set", 3, MANY, Verb::Set),
    ("sentinel|help", 0, 0, Verb::Help),
    ("sentinel|myid", 0, 0, Verb::MyId),
    ("sentinel|config", 2, MANY, Verb::Config),
    ("sentinel|masters", 0, 0, Verb::Primaries),
    ("sentinel|get-master-addr-by-name", 1, 1, Verb::Address),
    ("sentinel|master", 1, 1, Verb::About(Question::Primary)),
    ("sentinel|replicas", 1, 1, Verb::About(Question::Replicas)),
    ("sentinel|slaves", 1, 1, Verb::About(Question::Replicas)),
    ("sentinel|sentinels", 1, 1, Verb::About(Question::Servers)),
    ("sentinel|ckquorum", 1, 1, Verb::About(Question::Quorum)),
    ("sentinel|failover", 1, 2, Verb::About(Question::Failover)),
    // Valkey's names.
    ("sentinel|primaries", 0, 0, Verb::Primaries),
    ("sentinel|get-primary-addr-by-name", 1, 1, Verb::Address),
    ("sentinel|primary", 1, 1, Verb::About(Question::Primary)),
];

/// Returns the command's name, the command and its arguments.
pub(super) fn find<'a>(
    first: &[u8],
    rest: &'a [Word],
) -> Result<(&'static str, Verb, &'a [Word]), String> {
    let first = String::from_utf8_lossy(first);
    let lower = first.to_ascii_lowercase();
    let row = |name: &str| VERBS.iter().find(|row| row.0.eq_ignore_ascii_case(name));
    let miscounted = |name: &str| format!("ERR wrong number of arguments for '{name}' command");
    let (&(name, least, most, verb), arguments) =
        if matches!(&*lower, "acl" | "client" | "command" | "sentinel") {
            let (second, arguments) = rest.split_first().ok_or_else(|| miscounted(&lower))?;
            let (second, upper) = (String::from_utf8_lossy(second), first.to_ascii_uppercase());
            let unknown = || format!("ERR unknown subcommand '{second:.128}'. Try {upper} HELP.");
            (
                row(&format!("{lower}|{second}")).ok_or_else(unknown)?,
                arguments,
            )
        } else {
            let unknown = || {
                let quoted = rest
                    .iter()
                    .map(|word| format!("'{}' ", String::from_utf8_lossy(word)));
                let quoted = quoted.collect::<Vec<_>>().concat();
                format!(
                    "ERR unknown command '{first:.128}', with args beginning with: {quoted:.128}"
                )
            };
            (
                row(&lower)
                    .filter(|_| !lower.contains('|'))
                    .ok_or_else(unknown)?,
                rest,
            )
        };
    if !(least..=most).contains(&arguments.len()) {
        return Err(miscounted(name));
    }
    // Valkey's option asks for a move without a loss, which every switchover is.
    if let ("sentinel|failover", [service, option]) = (name, arguments) {
        return match option.eq_ignore_ascii_case(b"coordinated") {
            true => Ok((name, verb, std::slice::from_ref(service))),
            false => Err("ERR Unknown failover option specified".to_owned()),
        };
    }
    Ok((name, verb, arguments))
}

pub(super) fn count() -> Reply {
    Reply::Number(VERBS.len())
}

pub(super) fn help() -> Reply {
    let title = "This is Tenure's Sentinel-compatible port. Use the `tenure` command to change services. \
     Supported commands:";
    let names = VERBS
        .iter()
        .map(|row| row.0.replace('|', " ").to_ascii_uppercase());
    Reply::Array(
        [title.to_owned()]
            .into_iter()
            .chain(names)
            .map(Reply::Status)
            .collect(),
    )
}
