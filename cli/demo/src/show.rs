//! What the demo does and says: it starts the cluster, kills a machine under load, brings it back,
//! and shows what each client saw.

use crate::clients::Load;
use crate::deployment::{DemoService, Deployment};
use crate::machines::{APP, FIRST, MACHINES, Port};
use crate::processes::installed;
use crate::wait::{STEP_WITHIN, until};
use crate::{Error, say};
use comfy_table::{Table, presets};
use futures::future::{join_all, try_join_all};
use std::{collections::BTreeMap, convert::Infallible, time::Instant};
use tenure_client::{Client, Credentials, Options};
use tenure_core::health::summary::{Duty, ServiceSummary, ServingState};
use tenure_core::values::grammar::listed;

/// How many requests of each client succeed before the kill.
const REQUESTS_BEFORE: usize = 2;

/// The summary of each service, by its name.
type Summaries = BTreeMap<String, ServiceSummary>;

/// What the cluster has said while the machine was away, and after its return.
struct Story {
    killed_at: Instant,
    during: Summaries,
    after: Summaries,
}

/// Runs until an error, or until the future is dropped.
pub async fn run(deployment: &Deployment) -> Result<Infallible, Error> {
    introduce(deployment);
    let set_up = async {
        deployment.start().await?;
        let options = Options::default()
            .with_credentials(Some(Credentials::load(deployment.credentials())?))
            .with_deadline(STEP_WITHIN);
        let client = Client::new([], options)?;
        settled(&client, "all services to be redundant", is_whole).await?;
        let services = deployment.services.iter();
        let loads = services.map(|service| Load::prepare(deployment, *service));
        Ok::<_, Error>((client, try_join_all(loads).await?))
    };
    let (client, loads) = tokio::select! {
        ready = set_up => ready?,
        failed = deployment.processes.first_end() => return Err(failed),
    };
    let story = tokio::select! {
        story = lose_a_machine(deployment, &client, &loads) => story?,
        _ = join_all(loads.iter().map(Load::run)) => unreachable!("the load has no end"),
    };
    say(&format!("\n{}", table(&story, &loads).await?));
    say(
        "\nA gap is a time in which the client was not served. The last two columns show the redundancy.",
    );

    // `status` warns until a person has seen a failover.
    for (service, summary) in &story.after {
        if primary_of(summary).is_some() {
            client.ops().review(service, None).await?;
        }
    }
    invite(deployment, &story.after);
    std::future::pending().await
}

fn introduce(deployment: &Deployment) {
    say(
        "Starting a secure cluster of three machines on this computer. Each has a Tenure server and:",
    );
    for service in &deployment.services {
        let what = match service {
            DemoService::Web => "a web server; Tenure spreads requests over the healthy ones",
            DemoService::Job => "a program that Tenure runs on only one machine at a time",
            DemoService::Redis => "Redis; Tenure keeps one primary with two replicas",
            DemoService::StandIn => {
                "a toy in place of Redis; Tenure keeps one primary with two replicas"
            }
            DemoService::MariaDb => "MariaDB; Tenure keeps one primary with two replicas",
            DemoService::Postgres => "PostgreSQL; Tenure keeps one primary with two replicas",
            DemoService::Git => "Git repositories; Tenure keeps three copies of each",
            DemoService::Files => "files; Tenure keeps three copies of each",
        };
        say(&format!("  {:<9}{what}", service.name()));
    }
}

async fn lose_a_machine(
    deployment: &Deployment,
    client: &Client,
    loads: &[Load<'_>],
) -> Result<Story, Error> {
    let have_worked = async |what, requests, since| {
        let check = async || {
            loads
                .iter()
                .try_for_each(|load| load.has_worked(requests, since))
        };
        until(what, check).await
    };
    have_worked("the first requests", REQUESTS_BEFORE, Instant::now()).await?;
    // A busy computer may have moved a primary already.
    let before = settled(client, "all services to be redundant", is_whole).await?;
    let on_first = before
        .values()
        .filter(|summary| primary_of(summary) == Some(FIRST));
    let on_first = Vec::from_iter(on_first.map(|summary| &summary.service));
    say(&format!(
        "\nA client is using each service. Killing {FIRST}, which has the primaries of {}.",
        listed(&on_first)
    ));
    deployment.processes.switch_off(FIRST);
    let killed_at = Instant::now();
    have_worked("the clients to be served again", 1, killed_at).await?;
    let during = settled(client, "the loss to be noticed", |summary| {
        !is_whole(summary)
    })
    .await?;

    say(&format!(
        "All clients are served again. Bringing {FIRST} back."
    ));
    deployment.processes.switch_on();
    let after = settled(client, "the redundancy to be restored", is_whole).await?;
    Ok(Story {
        killed_at,
        during,
        after,
    })
}

fn is_whole(summary: &ServiceSummary) -> bool {
    let others = usize::from(primary_of(summary).is_some());
    let have = summary.redundancy.have.unwrap_or_default();
    have as usize + others == MACHINES.len()
}

/// The machine of a service's primary. None if the service has none.
fn primary_of(summary: &ServiceSummary) -> Option<&str> {
    let first = summary.instances.first()?;
    let machine = first.node.as_str().split('-').next();
    machine.filter(|_| first.duty == Duty::Primary)
}

/// Waits until every service serves and meets a condition.
async fn settled(
    client: &Client,
    what: &'static str,
    holds: impl Fn(&ServiceSummary) -> bool,
) -> Result<Summaries, Error> {
    until(what, async || {
        let status = client.ops().status().await.map_err(|why| why.to_string())?;
        let mut all = status.summaries.iter();
        if let Some(late) = all.find(|summary| summary.state != ServingState::Ok || !holds(summary))
        {
            let findings = status
                .findings
                .iter()
                .map(|finding| format!(" {}", finding.what));
            let findings = String::from_iter(findings);
            return Err(format!(
                "{} is {}, with {}.{findings}",
                late.service, late.state, late.redundancy
            ));
        }
        let named = |summary: ServiceSummary| (summary.service.to_string(), summary);
        Ok(status.summaries.into_iter().map(named).collect())
    })
    .await
}

async fn table(story: &Story, loads: &[Load<'_>]) -> Result<String, Error> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header([
        "SERVICE".to_owned(),
        "WHAT HAPPENED".to_owned(),
        "LONGEST GAP".to_owned(),
        "READ BACK".to_owned(),
        format!("WITHOUT {}", FIRST.to_uppercase()),
        "NOW".to_owned(),
    ]);
    let read_back = try_join_all(loads.iter().map(Load::read_back)).await?;
    for (load, read_back) in loads.iter().zip(read_back) {
        let name = load.service.name();
        let (Some(during), Some(after)) = (story.during.get(name), story.after.get(name)) else {
            continue;
        };
        let what = match primary_of(during) {
            Some(machine) if load.service.is_database() => format!("{machine} became primary"),
            Some(machine) => format!("{machine} took it over"),
            None => format!("{} kept serving", listed(&MACHINES[1..])),
        };
        let gap = load.longest_gap(story.killed_at).as_secs_f64();
        table.add_row([
            name.to_owned(),
            what,
            format!("{gap:.1} s"),
            read_back,
            during.redundancy.to_string(),
            after.redundancy.to_string(),
        ]);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    Ok(table.trim_fmt())
}

/// Prints the commands to try.
fn invite(deployment: &Deployment, now: &Summaries) {
    let path = |path: &std::path::Path| quoted(&path.to_string_lossy());
    let tenure = match installed("tenure") {
        Some(found) if found == deployment.tenure => "tenure".to_owned(),
        Some(_) | None => path(&deployment.tenure),
    };
    let mut lines = vec![
        format!(
            "export TENURE_CREDENTIALS={}",
            path(&deployment.credentials())
        ),
        format!("{tenure} status"),
    ];
    if let Some(database) = deployment
        .services
        .iter()
        .find(|service| service.is_database())
    {
        let name = database.name();
        lines.push(format!("{tenure} receipts {name}"));
        let primary = now.get(name).and_then(primary_of);
        let pid = primary.and_then(|machine| deployment.processes.pid(machine, name));
        lines.extend(pid.map(|pid| format!("kill -9 {pid}   # crash the primary of {name}")));
    }
    lines.push(format!("{tenure} switchover job"));
    lines.push(format!(
        "curl http://{}",
        deployment.ports.of(APP, Port::Web)
    ));
    lines.push(format!("{tenure} ui   # the web UI"));
    say(&format!(
        "\nThe cluster stays up until you press Ctrl-C. Its files and logs are in {}.\n\
         Try these in a second terminal:\n  {}\n",
        deployment.processes.directory().display(),
        lines.join("\n  ")
    ));
}

/// Quotes a text as one word of a shell.
fn quoted(text: &str) -> String {
    match text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
    {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_one_word_of_a_shell() {
        assert_eq!(quoted("/usr/bin/tenure"), "/usr/bin/tenure");
        assert_eq!(quoted("/it's mine/tenure"), r"'/it'\''s mine/tenure'");
    }
}
