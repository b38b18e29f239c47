//! What `init`, `join` and `adopt` have done. Each of them can be repeated, and then says that
//! nothing changed.

use super::{Context, check::Checked};
use crate::home::Home;
use crate::units::Units;
use crate::{
    exit::{CommandError, Exit},
    output::lines,
};
use serde::Serialize;
use std::path::PathBuf;
use tenure_core::health::Severity;

/// One run of a command that sets this machine up.
pub(super) struct Setup<'a> {
    pub(super) home: Home,
    /// None without the package.
    pub(super) units: Option<Units>,
    pub(super) context: &'a Context,
    pub(super) report: Report,
}

impl<'a> Setup<'a> {
    pub(super) fn new(context: &'a Context) -> Self {
        let home = Home::find();
        Self {
            units: Units::find(&home),
            home,
            context,
            report: Report::default(),
        }
    }
}

/// Whether another machine has had a node's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Predecessor {
    None,
    /// Its key ends when this machine joins.
    Replaced,
}

#[derive(Default, Serialize)]
pub(super) struct Report {
    changed: bool,
    /// The first identity that was set up or found, and its file.
    identity: Option<String>,
    file: Option<PathBuf>,
    /// One sentence for each change.
    changes: Vec<String>,
    pub(super) checks: Vec<Checked>,
    /// The join token for the other servers.
    pub(super) token: Option<String>,
    /// The addresses to which applications must connect.
    pub(super) connect_to: Vec<String>,
    /// What the operator must know or do now.
    pub(super) next: Vec<String>,
}

impl Report {
    pub(super) fn changed(&mut self, what: impl ToString) {
        self.changed = true;
        self.changes.push(what.to_string());
    }

    pub(super) fn found(&mut self, identity: String, file: PathBuf) {
        self.identity.get_or_insert(identity);
        self.file.get_or_insert(file);
    }

    pub(super) fn set_up(&mut self, identity: String, file: PathBuf) {
        self.changed(format!(
            "Set up {identity} on this machine, and wrote {}.",
            file.display()
        ));
        self.found(identity, file);
    }

    pub(super) fn is_complete(&self) -> bool {
        Checked::worst(&self.checks) < Severity::Critical
    }

    /// Prints the report. After a failure it names the changes that were made before.
    pub(super) fn finish(
        self,
        result: Result<(), CommandError>,
        context: &Context,
    ) -> Result<Exit, CommandError> {
        if let Err(why) = result {
            let done = format!(
                "Before that: {} It is safe to repeat the command.",
                self.changes.join(" ")
            );
            return Err(if self.changed { why.and(&done) } else { why });
        }
        context.out.show(&self, || {
            let changes = match &self.identity {
                _ if self.changed => lines(&self.changes),
                Some(who) => lines([format!(
                    "Nothing changed. This machine has already joined as {who}."
                )]),
                None => "Nothing changed.".to_owned(),
            };
            let mut parts = vec![Checked::text(&self.checks), changes, lines(&self.next)];
            parts.retain(|part| !part.trim().is_empty());
            parts.join("\n\n")
        })?;
        Ok(Exit::ok_if(self.is_complete()))
    }
}
