//! What `up`, `init`, `join` and `adopt` have done. Each of them can be repeated, and then
//! says that nothing changed.

use super::{Context, check::Checked};
use crate::home::Home;
use crate::own_file::{PUBLIC, write_own};
use crate::units::Units;
use crate::{
    exit::{CommandError, Exit},
    output::lines,
};
use serde::Serialize;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use tenure_core::health::Severity;
use tenure_host::{address, secret};

/// One run of a command that sets this machine up.
pub(super) struct Setup<'a> {
    pub(super) home: Home,
    /// None without the package.
    pub(super) units: Option<Units>,
    pub(super) context: &'a Context,
    pub(super) report: Report,
    /// How many agents must run before a service gets its first primary. With fewer, the one
    /// database that has the data may be missing.
    pub(super) awaited_nodes: usize,
    /// False if some of those cannot come before this command has ended.
    pub(super) are_all_invited: bool,
}

impl<'a> Setup<'a> {
    pub(super) fn new(context: &'a Context) -> Self {
        let home = Home::find();
        Self {
            units: Units::find(&home),
            home,
            context,
            report: Report::default(),
            awaited_nodes: 0,
            are_all_invited: true,
        }
    }

    /// As [`Self::state_address`], but only if no machine can be rolled back to 0.3.0 any more,
    /// which cannot read such files.
    pub(super) async fn state_address_unless_upgrading(
        &mut self,
        own: IpAddr,
    ) -> Result<(), CommandError> {
        if own == Ipv4Addr::LOCALHOST || self.files_with(own).is_empty() {
            return Ok(());
        }
        let level = self
            .context
            .ops()
            .await?
            .cluster()
            .await?
            .settings
            .feature_level;
        if level >= 2 {
            self.state_address(own)?;
        }
        Ok(())
    }

    /// Moves this machine's address from its configurations into the one file that they refer to.
    pub(super) fn state_address(&mut self, own: IpAddr) -> Result<(), CommandError> {
        let files = self.files_with(own);
        if files.is_empty() {
            return Ok(());
        }
        self.write_address(own)?;
        for (file, text) in files {
            let written = file
                .canonicalize()
                .and_then(|file| secret::write(&file, text.as_bytes()));
            written.map_err(|why| CommandError::local(format!("cannot write {why}")))?;
        }
        let file = address::file_of(&self.home.agent());
        self.report.changed(format!(
            "Wrote this machine's address to {}.",
            file.display()
        ));
        Ok(())
    }

    pub(super) fn write_address(&self, own: IpAddr) -> Result<(), CommandError> {
        let file = address::file_of(&self.home.agent());
        write_own(&file, &format!("{own}\n"), PUBLIC).map(drop)
    }

    /// The configurations that spell out an address, each with a text that refers to it instead.
    fn files_with(&self, own: IpAddr) -> Vec<(PathBuf, String)> {
        // Other values may refer to the address that is stated already.
        if address::read(&self.home.agent()).is_ok_and(|stated| stated != own) {
            return Vec::new();
        }
        let with_text = |file: PathBuf| {
            let text = std::fs::read_to_string(&file).ok()?;
            let referring = address::refer(&text, own);
            (referring != text).then_some((file, referring))
        };
        let files = [self.home.server(), self.home.agent()];
        files.into_iter().filter_map(with_text).collect()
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

    pub(super) fn has_changed(&self) -> bool {
        self.changed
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
