//! The tables `[[hooks]]` and `[traces]`. The export of traces is one more hook, with another
//! message.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Uri;
use serde::Deserialize;
use tenure_core::values::{HookName, Period, ServiceName};

/// The kinds of event: the codes of the history, and two narrower kinds of `promoted`.
#[rustfmt::skip]
const KINDS: &[&str] = &[
    "failover", "switchover", "promoted", "added", "changed", "removed", "level_raised", "admitted", "retired",
    "joined", "left", "lifecycle", "pinned", "unpinned", "paused", "resumed", "emptied", "destroyed", "reviewed",
    "invited", "enrolled", "revoked", "rights_set", "key_renewed", "rotation_finished",
    "era_begun", "recovered", "readmitted", "recovery_confirmed", "accepted",
];
/// The name of the hook that exports traces.
const TRACES: &str = "traces";
/// The maximum number of hooks. The state keeps twice as many cursors.
/// So a rolling configuration change loses no cursor.
const HOOKS_MAX: usize = tenure_core::values::limits::DELIVERIES_MAX / 2;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HookTable {
    name: String,
    events: Vec<String>,
    #[serde(default)]
    services: Vec<ServiceName>,
    program: Option<Vec<String>>,
    url: Option<String>,
    headers_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    timeout: Option<Period>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TracesTable {
    url: String,
    headers_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

/// A valid hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hook {
    pub(crate) name: HookName,
    /// The wanted kinds of event. `*` stands for all.
    pub(crate) events: Vec<String>,
    /// If not empty, the hook wants only events about these services.
    pub(crate) services: Vec<ServiceName>,
    pub(crate) target: Target,
    /// The time limit of one attempt.
    pub(crate) timeout: Duration,
}

impl Hook {
    pub(crate) fn sends_traces(&self) -> bool {
        self.name.as_str() == TRACES
    }
}

/// Where a hook sends its events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// A program, and its arguments.
    Program(String, Vec<String>),
    Post(Post),
}

/// The target of an HTTP POST.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Post {
    pub(crate) url: Uri,
    pub(crate) headers_file: Option<PathBuf>,
    pub(crate) ca_file: Option<PathBuf>,
}

/// Leaves the path out. For many chat services, the path is the secret.
impl fmt::Debug for Post {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Post({:?})", self.url.host())
    }
}

/// A key, its value, and what would be right.
type Wrong = (String, String, String);

fn wrong<T>(key: &str, value: &dyn fmt::Debug, why: impl ToString) -> Result<T, Wrong> {
    Err((key.to_owned(), format!("{value:?}"), why.to_string()))
}

pub(super) fn check(
    tables: Vec<HookTable>,
    traces: Option<TracesTable>,
) -> Result<Vec<Hook>, Wrong> {
    if tables.len() >= HOOKS_MAX {
        return wrong(
            "hooks",
            &tables.len(),
            format!("use fewer than {HOOKS_MAX} hooks"),
        );
    }
    let within = |place: &str, table: HookTable| {
        hook(table).map_err(|(key, value, why)| (format!("{place}.{key}"), value, why))
    };
    let mut hooks: Vec<Hook> = Vec::new();
    for (at, table) in tables.into_iter().enumerate() {
        let hook = within(&format!("hooks[{at}]"), table)?;
        if hook.sends_traces() || hooks.iter().any(|other| other.name == hook.name) {
            let why = "this name is used by another hook, or is reserved for the export of traces. Choose \
             another name";
            return wrong(&format!("hooks[{at}].name"), &hook.name.as_str(), why);
        }
        hooks.push(hook);
    }
    if let Some(traces) = traces {
        let table = HookTable {
            name: TRACES.to_owned(),
            events: vec!["promoted".to_owned()],
            url: Some(traces.url),
            headers_file: traces.headers_file,
            ca_file: traces.ca_file,
            ..HookTable::default()
        };
        hooks.push(within(TRACES, table)?);
    }
    Ok(hooks)
}

fn hook(table: HookTable) -> Result<Hook, Wrong> {
    let name = HookName::new(&table.name).or_else(|why| wrong("name", &table.name, why))?;
    let is_known = |kind: &String| kind == "*" || KINDS.contains(&kind.as_str());
    if table.events.is_empty() || !table.events.iter().all(is_known) {
        let why = format!(
            "use \"*\" for all events, or choose from {}",
            KINDS.join(", ")
        );
        return wrong("events", &table.events, why);
    }
    let limit = table.timeout.unwrap_or(Period::from_millis(10_000));
    let timeout = limit
        .between(100, 600_000)
        .or_else(|why| wrong("timeout", &limit.to_string(), why))?;
    let has_files = table.headers_file.is_some() || table.ca_file.is_some();
    let target = match (table.program.as_deref(), table.url) {
        (Some([program, arguments @ ..]), None) if !has_files => {
            Target::Program(program.clone(), arguments.to_vec())
        }
        (None, Some(text)) => Target::Post(Post {
            url: url(&text)?,
            headers_file: table.headers_file,
            ca_file: table.ca_file,
        }),
        (program, _) => {
            let why = "a hook needs either `program` or `url`, but not both. `headers_file` and `ca_file` \
             apply only to a `url`";
            return wrong("program", &program.unwrap_or_default(), why);
        }
    };
    Ok(Hook {
        name,
        events: table.events,
        services: table.services,
        target,
        timeout,
    })
}

fn url(text: &str) -> Result<Uri, Wrong> {
    let is_plain = |url: &Uri| {
        let host = url.host().unwrap_or_default();
        let port = url
            .port()
            .map(|port| format!(":{port}"))
            .unwrap_or_default();
        // Only host and port may stand before the path. Any other text there is a password or an
        // invalid port.
        !host.is_empty()
            && url
                .authority()
                .is_some_and(|host_port| host_port.as_str() == format!("{host}{port}"))
    };
    match text.parse::<Uri>() {
        Ok(url) if matches!(url.scheme_str(), Some("http" | "https")) && is_plain(&url) => Ok(url),
        Ok(_) | Err(_) => {
            let why = "it must be http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH. A password belongs in \
             headers_file, not in the URL";
            wrong("url", &"(not shown)", why)
        }
    }
}
