//! `primary`, `explain`, `what-if` and `history`: questions that change nothing.

use super::{Context, status};
use crate::{
    args::OfService,
    exit::{CommandError, Exit},
    output::{Out, dash, escape, lines, remark},
};
use clap::{Args, ValueEnum};
use tenure_client::ops::{FindingView, ForecastView};
use tenure_core::failover::decision::Fact;
use tenure_core::health::{Problem, Severity};
use tenure_core::records::{NodeRef, Subject};
use tenure_core::values::{Worded, Zone};

/// The service to look up.
#[derive(Debug, Args)]
#[command(
    after_help = "The exit code is 0 if the primary takes writes, 2 if it takes none or there is no primary, and 3 if that is\nunknown.\n\nExample:\n  tenure primary redis-server"
)]
pub struct PrimaryArgs {
    #[command(flatten)]
    of: OfService,
}

pub(super) async fn primary(args: PrimaryArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let reply = ops.primary(&args.of.name(&ops).await?).await?;
    let now = &reply.answer;
    // The endpoint comes first, because scripts cut it out.
    context.out.show(&reply, || match &now.primary {
        Some(primary) => escape(&format!(
            "{} epoch {} node {}{}",
            dash(primary.endpoint.as_ref()),
            now.epoch,
            primary.node,
            // Scripts may take the epoch from this line, so that stays an integer.
            match tenure_core::values::InEra::from(now.epoch.0) {
                epoch if epoch.era.0 > 0 => format!(" (epoch {epoch})"),
                _ => String::new(),
            }
        )),
        None => format!("{} has no primary (epoch {:#})", now.service, now.epoch),
    })?;
    let outages = reply
        .findings
        .iter()
        .filter(|finding| finding.severity > Severity::Warning);
    for outage in outages.filter(|_| now.primary.is_some()) {
        remark(&format!(
            "{} [{}] {}",
            outage.severity, outage.runbook, outage.what
        ));
    }
    Ok(match reply.status {
        Severity::Ok | Severity::Warning if now.primary.is_none() => Severity::Critical.into(),
        Severity::Ok | Severity::Warning => Exit::Ok,
        severity @ (Severity::Unknown | Severity::Critical) => severity.into(),
    })
}

/// The service to explain.
#[derive(Debug, Args)]
#[command(after_help = "\
The output begins with the cause of each problem, and says what Tenure is doing about the service or why it does
nothing. What Tenure knows about each instance follows.

The exit code is 0 for OK, 1 for WARNING, 2 for CRITICAL and 3 for UNKNOWN.

Example:
  tenure explain redis-server")]
pub struct ExplainArgs {
    #[command(flatten)]
    of: OfService,
}

pub(super) async fn explain(args: ExplainArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let service = args.of.name(&ops).await?;
    let (reply, status) = tokio::try_join!(ops.explain(&service), ops.status())?;
    let (why, out, subject) = (&reply.answer, context.out, Subject::from(&service));
    let mut stories = status.stories;
    stories.retain(|story| {
        story
            .findings()
            .any(|finding| finding.subject.reason == subject)
    });
    let mut messages = Vec::from_iter(stories.iter().map(|story| status::story(out, story)));
    // These findings say what Tenure does, or why it does not.
    let is_decision = |finding: &FindingView| {
        let what = &finding.what.reason;
        finding.subject.reason == subject
            && matches!(
                what,
                Problem::Blocked(_) | Problem::Unguarded(_) | Problem::NotStarted(_)
            )
    };
    let is_told = stories.iter().any(|story| {
        let mut in_full = story
            .findings()
            .filter(|finding| finding.what.reason.has_own_remedy());
        is_decision(&story.cause) || in_full.any(is_decision)
    });
    let code = why.blocker.as_ref().and_then(|blocker| blocker.runbook);
    if !is_told {
        messages.push(out.paragraph(&match code {
            Some(code) => format!("{} [{code}] {}", reply.status, why.sentence()),
            None => format!("{}: {}", reply.status, why.sentence()),
        }));
    }
    let mut parts = vec![messages.join("\n")];
    if !why.facts.is_empty() {
        let facts = lines(why.facts.iter().map(|fact| format!("  {fact}")));
        parts.push(format!("What Tenure knows about {}:\n{facts}", why.service));
    }
    let causes = stories.iter().map(|story| story.cause.runbook);
    let codes = Vec::from_iter(causes.chain(code));
    if !codes.is_empty() {
        parts.push(status::runbook(out, codes));
    }
    out.show(&reply, || parts.join("\n\n"))?;
    Ok(reply.status.into())
}

/// What `what-if` assumes to have happened.
#[derive(Debug, Args)]
#[command(after_help = "\
This command changes nothing. It shows who would take over each primary, and what peers and copies would be left. For
a zone, it also says whether Tenure's servers would keep their quorum.

The exit code is 0 if every service would go on. It is 1 if a service would stop taking writes, would have too few
peers, or could not read an item, and if the quorum would end or may end.

Example:
  tenure what-if node lost db-1
  tenure what-if zone lost rack-a")]
pub struct WhatIfArgs {
    /// What fails
    what: Failing,
    /// What happens to it
    #[arg(value_parser = ["lost"])]
    event: String,
    /// Name of the node or zone; a node can also be given by its id, in the form id:7
    name: String,
    /// Also show the facts behind each answer
    #[arg(short, long)]
    verbose: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Failing {
    Node,
    Zone,
}

pub(super) async fn what_if(args: WhatIfArgs, context: &Context) -> Result<Exit, CommandError> {
    let (name, out) = (&args.name, context.out);
    let all = match args.what {
        Failing::Node => {
            let node: NodeRef = name.parse().map_err(CommandError::invalid)?;
            let all = context.ops().await?.what_if_lost(&node).await?;
            let unmoved =
                format!("{name} is not the primary of any service, so no primary would move.");
            out.show(&all, || outcomes(out, &all, name, &unmoved, args.verbose))?;
            all
        }
        Failing::Zone => {
            let zone = Zone::new(name).map_err(CommandError::invalid)?;
            let view = context.ops().await?.what_if_zone_lost(&zone).await?;
            let (lost, quorum) = (
                format!("zone {zone}"),
                out.paragraph(&view.quorum.to_string()),
            );
            let unmoved = format!("No primary is in {lost}, so none would move.");
            let services = outcomes(out, &view.services, &lost, &unmoved, args.verbose);
            out.show(&view, || match view.quorum.lasts() {
                true => format!("{quorum}\n\n{services}"),
                false => format!("{quorum}\n\nWith a quorum, this would happen:\n\n{services}"),
            })?;
            if !view.quorum.lasts() {
                return Ok(Exit::Warning);
            }
            view.services
        }
    };
    let serves = |forecast: &ForecastView| {
        forecast.blocker.is_none()
            && forecast.lost_proxies.is_none()
            && forecast
                .spread
                .as_ref()
                .is_none_or(|spread| spread.serves())
    };
    Ok(Exit::ok_if(all.iter().all(serves)))
}

/// What the loss of `lost` would do to each service. `unmoved` is the text if no primary is hit.
fn outcomes(out: Out, all: &[ForecastView], lost: &str, unmoved: &str, verbose: bool) -> String {
    let (primaries, others) =
        all.split_at(all.partition_point(|forecast| {
            forecast.spread.is_none() && forecast.lost_proxies.is_none()
        }));
    let moves = match primaries.is_empty() {
        true => escape(unmoved),
        false => forecasts(out, primaries, verbose),
    };
    let left = others.iter().filter_map(|forecast| {
        let spread = forecast.spread.as_ref()?;
        Some(escape(&format!(
            "{} without {lost}: {spread}",
            forecast.service
        )))
    });
    let unreachable = others.iter().filter_map(|forecast| {
        let addresses = tenure_core::values::grammar::listed(forecast.lost_proxies.as_ref()?);
        Some(out.paragraph(&format!(
            "{} without {lost}: clients could no longer connect to {addresses}, and no other proxy works. Run a \
             proxy on another machine too.",
            forecast.service
        )))
    });
    Vec::from_iter([moves].into_iter().chain(left).chain(unreachable)).join("\n\n")
}

fn forecasts(out: Out, all: &[ForecastView], verbose: bool) -> String {
    let mut text = out.table(["service", "new primary", "outage"], all, |forecast| {
        let outage = match forecast.outage_least_ms.zip(forecast.outage_most_ms) {
            Some((least, most)) => {
                format!("{:.1} to {:.1} s", least as f64 / 1e3, most as f64 / 1e3)
            }
            None => "until an operator acts".to_owned(),
        };
        let to = forecast.takes_over.as_deref().unwrap_or("none");
        [forecast.service.to_string(), to.to_owned(), outage]
    });
    for one in all {
        if let Some(why) = &one.blocker {
            let code = why.runbook.map(|code| format!(" [{code}]"));
            let message = format!(
                "{}{}: {}",
                one.service,
                code.unwrap_or_default(),
                why.blocker
            );
            text += &format!("\n\n{}", out.paragraph(&message));
        }
        let is_loss = |fact: &&Worded<Fact>| matches!(fact.reason, Fact::LeftBehind { .. });
        for loss in one.facts.iter().filter(is_loss) {
            text += &format!(
                "\n\n{}",
                out.paragraph(&format!("{}: {loss}.", one.service))
            );
        }
    }
    for one in all.iter().filter(|_| verbose) {
        text += &format!(
            "\n\n{}\n{}",
            one.service,
            lines(one.facts.iter().map(|fact| format!("  {fact}")))
        );
    }
    text
}

/// How many changes to show.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenure history --limit 20")]
pub struct HistoryArgs {
    /// Show at most N changes
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
}

pub(super) async fn history(args: HistoryArgs, context: &Context) -> Result<Exit, CommandError> {
    let entries = context.ops().await?.history(args.limit).await?;
    context.out.show(&entries, || {
        context
            .out
            .table(["revision", "when", "who", "what"], &entries, |entry| {
                [
                    format!("{:#}", entry.revision),
                    entry.stamp.to_string(),
                    entry.actor.to_string(),
                    entry.to_string(),
                ]
            })
    })?;
    Ok(Exit::Ok)
}
