//! `check`: looks at this machine, and from it at all others. It works before and after the start,
//! and changes nothing.

mod machine;
mod network;

use super::Context;
use crate::{
    adoption::AdoptionRecord,
    agent_file::AgentFile,
    exit::{CommandError, Exit},
    home::Home,
    listener,
    output::lines,
    units::Units,
};
use clap::Args;
use serde::Serialize;
use std::fmt::Display;
use tenure_agent::{
    Launch,
    driver::{FenceStage, Inspection, InspectionFinding},
};
use tenure_core::health::Severity;
use tenure_core::state::State;
use tenure_core::values::ServiceName;

/// `check` has no options.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this command on each machine, as root or as the agent's user, because it tests the network only
from this machine to the others. It changes nothing, and works before and after Tenure is started.

The exit code is 0 for OK, 1 for WARNING and 2 for CRITICAL. It is 3 if something could not be
checked.

Example:
  tenure check")]
pub struct CheckArgs {}

/// The result of one check.
#[derive(Debug, Serialize)]
pub(super) struct Checked {
    pub severity: Severity,
    pub subject: String,
    pub what: String,
    /// The statements for the store's own client that repair it.
    pub statements: Vec<String>,
}

impl Checked {
    pub fn new(severity: Severity, subject: impl Display, what: impl Display) -> Self {
        let (subject, what) = (subject.to_string(), what.to_string());
        Self {
            severity,
            subject,
            what,
            statements: Vec::new(),
        }
    }

    /// An instance's role, and each thing that it lacks.
    pub fn of_instance(subject: &str, found: Inspection) -> Vec<Self> {
        let role = match (found.follows, found.replicas.as_slice()) {
            (Some(primary), _) => format!(", a replica of {primary}"),
            (None, []) => String::new(),
            (None, all) => format!(", the primary of {}", all.join(", ")),
        };
        let read = found
            .version
            .map(|version| Self::new(Severity::Ok, subject, format!("version {version}{role}")));
        let lack = |InspectionFinding {
                        severity,
                        what,
                        statements,
                    }| Self {
            statements,
            ..Self::new(severity, subject, what)
        };
        read.into_iter()
            .chain(found.lacks.into_iter().map(lack))
            .collect()
    }

    /// One line for each check, and one indented line for each statement. A table would fold the
    /// statements.
    pub fn text(all: &[Self]) -> String {
        lines(all.iter().flat_map(|check| {
            let statements = check
                .statements
                .iter()
                .map(|statement| format!("    {statement}"));
            [format!(
                "{:<9}{}: {}",
                check.severity, check.subject, check.what
            )]
            .into_iter()
            .chain(statements)
        }))
    }

    pub fn worst(all: &[Self]) -> Severity {
        all.iter()
            .map(|check| check.severity)
            .max()
            .unwrap_or(Severity::Ok)
    }
}

pub(super) async fn run(CheckArgs {}: CheckArgs, context: &Context) -> Result<Exit, CommandError> {
    crate::home::Home::find().require_rights()?;
    let checks = all(context).await;
    let status = Checked::worst(&checks);
    let shape = serde_json::json!({ "status": status, "checks": checks });
    context.out.show(&shape, || Checked::text(&checks))?;
    Ok(status.into())
}

/// Runs every check.
pub(super) async fn all(context: &Context) -> Vec<Checked> {
    let (home, mut found) = (Home::find(), Vec::new());
    let server = machine::config(
        &home.server(),
        tenure_server::ServerConfig::load,
        &mut found,
    );
    let agent = machine::config(&home.agent(), crate::agent::load, &mut found);
    if found.is_empty() {
        let what = "found neither server.toml nor agent.toml. Run `tenure init` or `tenure join`, or set TENURE_DIR if \
             the files are elsewhere";
        return vec![Checked::new(
            Severity::Critical,
            home.config.display(),
            what,
        )];
    }
    found.extend(machine::owners(&home));
    if let Some(config) = &server {
        found.extend(machine::process(
            config.data_dir(),
            &config.credentials_file(),
            &config.listens(),
        ));
    }
    if let Some(config) = &agent {
        found.extend(machine::process(
            config.state_dir(),
            &config.credentials_file(),
            &config.listens(),
        ));
    }
    let state = network::all(context, server.as_ref(), agent.as_ref(), &mut found).await;
    if let Some(config) = agent {
        found.extend(stores(&home, config, &state).await);
    }
    found
}

/// Reads this node's instances, and logs in at the others of their services, as the agent does in a
/// failover.
async fn stores(home: &Home, config: tenure_agent::AgentConfig, state: &State) -> Vec<Checked> {
    let (own, mut found) = (config.node().clone(), Vec::new());
    if config.pledge_address().is_none()
        && config
            .services()
            .any(|(name, _)| state.assignment(name).is_some())
    {
        let what = "not set, so a primary on this node stops taking writes if all of Tenure's servers are lost. Set it \
             to an address of this machine in agent.toml";
        found.push(Checked::new(Severity::Warning, "pledge.listen", what));
    }
    let mut launch = Launch::new(config);
    // Not every driver has tools, so only making the drivers checks all settings.
    let all_tools = match launch.drivers().and_then(|_| launch.tools()) {
        Ok(all_tools) => all_tools,
        Err(why) => return vec![Checked::new(Severity::Critical, "services", why)],
    };
    let record = AdoptionRecord::read(&home.agent()).unwrap_or_default();
    let file = match AgentFile::read(&home.agent()) {
        Ok(file) => file,
        Err(why) => return vec![Checked::new(Severity::Critical, "services", why)],
    };
    for (name, mut tools) in all_tools {
        let mut here = match listener::check_service(&file, &record, &name).await {
            Ok(()) => tools.inspect(None).await,
            Err(why) => InspectionFinding::critical(why).into(),
        };
        if here.version.is_some() {
            let has_primary = state
                .assignment(&name)
                .is_some_and(|assignment| assignment.primary.is_some());
            let instance = state
                .find_node(&(&own).into())
                .and_then(|node| state.instance(&name, node.id));
            let stage = instance.map_or(FenceStage::BeforeRole, |instance| {
                FenceStage::of(instance, has_primary)
            });
            here.lacks.extend(
                tools
                    .try_fence(stage)
                    .await
                    .err()
                    .map(InspectionFinding::critical),
            );
        }
        found.extend(Checked::of_instance(name.as_str(), here));
        found.extend(at_boot(home, &file, &name));
        for other in state
            .instances(&name)
            .filter(|instance| state.named(instance.node) != (&own).into())
        {
            let mut there = tools.inspect(Some(&other.endpoint)).await;
            // The check on that machine names the rest.
            there.lacks.retain(|_| there.version.is_none());
            found.extend(Checked::of_instance(
                &format!("{name} at {}", other.endpoint),
                there,
            ));
        }
    }
    found
}

/// The finding of a database that would stay off after a reboot. The agent does not start it.
fn at_boot(home: &Home, file: &AgentFile, service: &ServiceName) -> Option<Checked> {
    let units = Units::find(home)?;
    let address = file.login(service)?.endpoint.parse().ok()?;
    let unit = super::adopt::process_at(address)?.unit?;
    let (severity, what) = match units.starts_at_boot(&unit) {
        Some(true) => return None,
        Some(false) => (
            Severity::Warning,
            format!(
                "it does not start at boot, so it would stay off after a power cut. Run `systemctl enable {unit}`"
            ),
        ),
        None => (
            Severity::Unknown,
            format!("systemd does not say whether {unit} starts at boot"),
        ),
    };
    Some(Checked::new(severity, service, what))
}
