//! The settings that every store has.

use std::time::Duration;

use serde::Deserialize;

/// What the agent does with writes that exist only on one instance, before it makes that instance follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in super::super) enum OnDiverged {
    /// The agent saves them to a file. The instance then gets all data from the primary.
    SaveAndResync,
    /// The instance stays fenced until an operator has decided.
    Hold,
}

/// How the agent starts, probes and ends the process of an instance.
#[derive(Debug, Clone)]
pub(in super::super) struct ProcessSettings {
    pub(in super::super) start: Option<Vec<String>>,
    pub(in super::super) stop: Option<Vec<String>>,
    pub(in super::super) kill_when_stuck: bool,
    /// How long the start program or the stop program may take.
    pub(in super::super) start_within: Duration,
    pub(in super::super) probe_every: Duration,
}
