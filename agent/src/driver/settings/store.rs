//! The settings that every store has.

use std::time::Duration;

use serde::Deserialize;

/// What the agent does with writes that exist only on one instance, before it makes that instance
/// follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnDiverged {
    /// The agent saves them to a file. The instance then gets all data from the primary.
    SaveAndResync,
    /// The instance stays fenced until an operator has decided.
    Block,
}

/// How the agent starts, probes and ends the process of an instance.
#[derive(Debug, Clone)]
pub struct ProcessSettings {
    /// The program that starts the instance, with its arguments.
    pub start: Option<Vec<String>>,
    /// The program that stops it, with its arguments.
    pub stop: Option<Vec<String>>,
    /// Whether the agent kills a process whose fence fails.
    pub kill_when_stuck: bool,
    /// How long the start program or the stop program may take.
    pub start_within: Duration,
    /// The interval of the test writes.
    pub probe_every: Duration,
    /// How long a connection may take.
    pub connect_within: Duration,
    /// Whether a replica must get its primary's host name. A certificate may contain the name and
    /// not the address.
    pub needs_host_names: bool,
}

/// What the agent does about a setting of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// The agent works with any value, or obeys it.
    Honoured,
    /// The agent sets the right value again.
    Repaired,
    /// The agent warns about a wrong value, and the operator must change it.
    Named,
}

/// A setting of the store that changes who may acknowledge, follow or be promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreSetting {
    /// The store's own name of it.
    pub name: &'static str,
    /// What the agent does about it.
    pub treatment: Treatment,
    /// One or two sentences for the documentation.
    pub what: &'static str,
}

/// The table of settings as the documentation has it, in Markdown.
pub fn settings_table(settings: impl IntoIterator<Item = StoreSetting>) -> String {
    let row = |setting: StoreSetting| {
        let treatment = match setting.treatment {
            Treatment::Honoured => "accepts it",
            Treatment::Repaired => "corrects it",
            Treatment::Named => "warns about it",
        };
        format!("| `{}` | {treatment} | {} |\n", setting.name, setting.what)
    };
    let rows: String = settings.into_iter().map(row).collect();
    format!("| Setting | The agent | Details |\n|---|---|---|\n{rows}")
}
