//! `--clients`: unmodified client libraries write through failovers, under Tenure and under
//! Sentinel.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_benches::summary::{median, range, table};
use testkit::Error;
use testkit::cluster::Access;
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::redis::Redis;
use testkit::redis::apps::{App, NAME, Seen, USUAL};
use testkit::store::Store as _;

use crate::context::Context;
use crate::options::{Fault, Setup};
use crate::sentinel::{self, Sentinel};
use crate::sentinel_follow::primary_by;
use crate::stack::{SETTLE, Stack};
use crate::tenure::{self, Tenure};

/// The time limit for a client to reach the new primary.
/// A slower client counts as stuck, and the bench wakes the old primary.
const FOLLOW_WITHIN: Duration = Duration::from_secs(20);

const METHOD: &str = "Each client sends SET and WAIT 1 100, then pauses for 10 ms. All four write through the same faults.\n\
    The systems run one after the other. Each fault has its own deployments. Only Sentinel's deployments run at the same time.\n\
    Gap: the longest time between two acknowledged writes in one round, in ms. Lost: acknowledged, and missing afterwards.\n\
    A stopped primary wakes when all clients have left it, or after 20 s.\n";

/// What each library saw in each round of one data centre, and the error that ended the rounds
/// early.
type Rounds = (Vec<Vec<Seen>>, Option<Error>);

/// Runs all rounds and returns the report.
pub async fn run(context: &Context<'_>) -> Result<String, Error> {
    let options = context.options;
    let (mut text, mut rows) = (METHOD.to_owned(), Vec::new());
    for setup in options.setups() {
        let (settings, deployments) = match setup {
            Setup::Sentinel { down_after } => (
                sentinel::describe(options, down_after),
                options.sentinel_deployments.min(options.rounds),
            ),
            Setup::Valkey { .. } | Setup::Patroni | Setup::ByHand => continue,
            Setup::Tenure | Setup::Secure { .. } | Setup::Lease { .. } => {
                (tenure::describe(options)?, 1)
            }
        };
        text += &format!(
            "{}: {settings}; {deployments} deployment(s) for each fault\n",
            setup.name()
        );
        let of_fault = |fault| {
            try_join_all((0..deployments).map(move |at| {
                deployment(context, setup, fault, (options.rounds + at) / deployments)
            }))
        };
        // Sentinel's deployments mostly wait, so they run in parallel. Tenure's deployments would
        // compete for the CPU.
        let at_once = if setup == Setup::Tenure {
            1
        } else {
            Fault::ALL.len()
        };
        let all = stream::iter(options.faults())
            .map(of_fault)
            .buffered(at_once);
        let all: Vec<_> = all.try_collect().await?;
        for (fault, deployments) in options.faults().into_iter().zip(all) {
            for error in deployments
                .iter()
                .filter_map(|deployment| deployment.1.as_ref())
            {
                text += &format!(
                    "{}: {fault}: a deployment ended early: {error}\n",
                    setup.name()
                );
            }
            for (at, (library, ..)) in USUAL.iter().enumerate() {
                let seen: Vec<&Seen> = deployments
                    .iter()
                    .flat_map(|deployment| &deployment.0)
                    .map(|round| &round[at])
                    .collect();
                rows.push(row(format!("{fault}, {library}, {}", setup.name()), &seen));
            }
        }
    }
    rows.sort();
    let (rows, errors): (Vec<_>, String) = rows.into_iter().unzip();
    let head = [
        "",
        "rounds",
        "median gap",
        "max gap",
        "errors",
        "acknowledged",
        "lost",
    ]
    .map(String::from);
    Ok(format!("{text}\n{}\n{errors}", table(&head, &rows)))
}

/// One row of the table, and one line about its errors.
fn row(title: String, seen: &[&Seen]) -> (Vec<String>, String) {
    let gaps: Vec<f64> = seen.iter().map(|seen| seen.gap_ms as f64).collect();
    let ms = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.0}"));
    let sum = |of: fn(&Seen) -> usize| seen.iter().map(|seen| of(seen)).sum::<usize>().to_string();
    let mut errors = BTreeMap::<&str, usize>::new();
    for error in seen.iter().flat_map(|seen| &seen.errors) {
        *errors.entry(error).or_default() += 1;
    }
    let errors = format!("{title}: {errors:?}\n");
    let row = vec![
        title,
        seen.len().to_string(),
        ms(median(&gaps)),
        ms(range(&gaps).map(|range| range.1)),
        sum(|seen| seen.errors.len()),
        sum(|seen| seen.acknowledged),
        sum(|seen| seen.lost),
    ];
    (row, errors)
}

async fn deployment(
    context: &Context<'_>,
    setup: Setup,
    fault: Fault,
    count: u32,
) -> Result<Rounds, Error> {
    let (_data, launcher) = context.launcher()?;
    match setup {
        Setup::Sentinel { down_after } => {
            rounds(
                Sentinel::start(context, &launcher, down_after).await?,
                &launcher,
                fault,
                count,
            )
            .await
        }
        Setup::Valkey { .. } | Setup::Patroni | Setup::ByHand => {
            Err(Error::Refused("this system has no Sentinel".to_owned()))
        }
        Setup::Tenure | Setup::Secure { .. } | Setup::Lease { .. } => {
            rounds(
                Tenure::<Redis>::start(context, &launcher, Access::Open).await?,
                &launcher,
                fault,
                count,
            )
            .await
        }
    }
}

async fn rounds(
    mut stack: impl Stack,
    launcher: &Launcher,
    fault: Fault,
    count: u32,
) -> Result<Rounds, Error> {
    let apps = USUAL.map(|library| App::start(launcher, library, stack.sentinels()));
    let mut apps = apps.into_iter().collect::<Result<Vec<_>, _>>()?;
    settle(&mut stack, &mut apps).await?;
    let mut all = Vec::new();
    for _ in 0..count {
        match round(&mut stack, &mut apps, fault).await {
            Ok(seen) => all.push(seen),
            Err(error) => return Ok((all, Some(error))),
        }
    }
    Ok((all, None))
}

async fn settle(stack: &mut impl Stack, apps: &mut [App]) -> Result<Vec<Seen>, Error> {
    let primary = stack.settled().await?;
    let primary = stack.store(primary).address();
    try_join_all(apps.iter_mut().map(|app| app.settle(primary, SETTLE))).await
}

async fn round(stack: &mut impl Stack, apps: &mut [App], fault: Fault) -> Result<Vec<Seen>, Error> {
    let old = stack.settled().await?;
    let followed = followed(stack.sentinels()[0], stack.store(old).address(), apps);
    match fault {
        Fault::Kill => {
            stack.store(old).kill()?;
            stack.readmit(old, followed.await?)?;
        }
        Fault::Stop => {
            stack.agent(old).map_or(Ok(()), Process::freeze)?;
            stack.store(old).freeze()?;
            followed.await?;
            stack.store(old).thaw()?;
            stack.agent(old).map_or(Ok(()), Process::thaw)?;
        }
        Fault::Switchover => {
            // Sentinel refuses until it has a recent report from a replica.
            let ask = async || stack.switchover().await.map_err(|error| error.to_string());
            SETTLE.until("a switchover", ask).await?;
            followed.await?;
        }
        Fault::Hang | Fault::Cut | Fault::ServerLoss => {
            return Err(Error::Refused("--clients does not have this fault".into()));
        }
    }
    settle(stack, apps).await
}

/// Waits for the successor of `old`, and for the clients' writes there.
async fn followed(
    sentinel: SocketAddr,
    old: SocketAddr,
    apps: &mut [App],
) -> Result<SocketAddr, Error> {
    let named = async || match primary_by(sentinel, NAME).await {
        Ok(Some(new)) if new != old => Ok(new),
        other => Err(format!("{other:?}")),
    };
    let new = SETTLE.every_ms(100).until("a new primary", named).await?;
    let all = try_join_all(apps.iter_mut().map(|app| app.writes_to(new, SETTLE)));
    if let Ok(written) = tokio::time::timeout(FOLLOW_WITHIN, all).await {
        written?;
    }
    Ok(new)
}
