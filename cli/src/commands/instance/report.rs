//! `instance report`: an operator reports the state of an instance that has no agent.

use super::{super::Context, Incarnation, Member, Place, Revision, find_node};
use crate::{
    args,
    exit::{Exit, Failure},
};
use clap::{Args, ValueEnum};
use tenure_core::{Attributes, Command, Epoch, Health, Note, Position, RecordKind, Report, Role};

/// The reported health of an instance.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum HealthArg {
    Unknown,
    Starting,
    Healthy,
    Degraded,
    Failing,
}

impl From<HealthArg> for Health {
    fn from(health: HealthArg) -> Self {
        match health {
            HealthArg::Unknown => Self::Unknown,
            HealthArg::Starting => Self::Starting,
            HealthArg::Healthy => Self::Healthy,
            HealthArg::Degraded => Self::Degraded,
            HealthArg::Failing => Self::Failing,
        }
    }
}

/// The reported role of an instance.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum RoleArg {
    Primary,
    Replica,
    Peer,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Primary => Self::Primary,
            RoleArg::Replica => Self::Replica,
            RoleArg::Peer => Self::Peer,
        }
    }
}

/// A report. It replaces the whole previous report.
#[derive(Debug, Args)]
pub struct ReportArgs {
    #[command(flatten)]
    place: Place,
    /// Health of the instance
    #[arg(long, value_enum)]
    health: HealthArg,
    /// Role that the instance has
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// Epoch of that role
    #[arg(long, value_name = "N", default_value_t = 0, requires = "role")]
    epoch: u64,
    /// Replication position: a history and an offset in it
    #[arg(long, value_name = "HISTORY:OFFSET", value_parser = position)]
    position: Option<Position>,
    /// Free text to store with the report
    #[arg(long, value_parser = args::note, default_value = "")]
    note: Note,
    /// Attribute to store with the report; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = args::pair)]
    attribute: Vec<(String, String)>,
    /// Incarnation of the node that the report is for; default: the current one
    #[arg(long, value_name = "N")]
    incarnation: Option<u64>,
    /// Change only if the instance is still at this revision; default: any revision
    #[arg(long, value_name = "REVISION")]
    expected: Option<u64>,
}

fn position(text: &str) -> Result<Position, String> {
    let (history, offset) = text
        .rsplit_once(':')
        .ok_or("HISTORY:OFFSET is needed, as in a1b2:42")?;
    let offset = offset
        .parse()
        .map_err(|_| "the offset after : must be a whole number".to_owned())?;
    Ok(Position {
        history: args::note(history)?,
        offset,
    })
}

pub(super) async fn run(args: ReportArgs, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let state = cluster.state(&[RecordKind::Node], &[]).await?;
    let node = find_node(&state, &args.place.node)?;
    let report = Report {
        health: args.health.into(),
        role: args.role.map(|role| (role.into(), Epoch(args.epoch))),
        position: args.position,
        note: args.note,
        attributes: args::attributes(&Attributes::default(), &args.attribute, &[])?,
    };
    let command = Command::ReportInstance {
        service: args.place.service.clone(),
        member: Member {
            node: node.id,
            incarnation: args.incarnation.map_or(node.incarnation, Incarnation),
        },
        expected: args.expected.map(Revision),
        report,
    };
    let what = format!(
        "{} on {} is {}",
        args.place.service,
        node.name,
        Health::from(args.health)
    );
    let done = cluster.execute(command).await?;
    context.done(&what, done)
}
