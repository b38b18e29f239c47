//! Keeps all cores busy and inflicts no fault. So every failover is a false one, and so is every
//! restart of a store.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use procfs::Current as _;
use tenure_benches::postgres::Pgbench;
use testkit::Error;
use testkit::cluster::Access;
use testkit::deployment::NODES;
use testkit::failover::moment::Moment;
use testkit::failover::writers::Writers;
use testkit::launcher::Launcher;
use testkit::process::Process;

use crate::context::Context;
use crate::options::StoreKind;
use crate::stack::{SETTLE, Stack};
use crate::stores::Measured;
use crate::tenure::Tenure;

/// A slow writer keeps the data of an hour small.
const PACE: Duration = Duration::from_millis(10);
const MINUTE: Duration = Duration::from_secs(60);
const PGBENCH_CLIENTS: u32 = 4;

/// What must stay at zero.
#[derive(Debug, Default, PartialEq, Eq)]
struct Harm {
    failovers: u64,
    restarts: usize,
    failed_transactions: u64,
}

/// Prints one line each minute. Fails if the primary has moved, a store was restarted, or a
/// transaction of pgbench has failed.
pub async fn run<S: Measured>(context: &Context<'_>, minutes: u32) -> Result<(), Error> {
    let options = context.options;
    let (_data, launcher) = context.launcher()?;
    let mut stack = Tenure::<S>::start(context, &launcher, Access::Open).await?;
    if let Some(lease_ms) = options.lease_ms {
        stack.set_lease(lease_ms).await?;
    }
    let follower = stack.follow().await?;
    let (mut named, mut committed) = (follower.named.clone(), 0);
    let mut primary = async || {
        let named = named.wait_for(|named| named.address.is_some());
        let named = tokio::time::timeout(SETTLE.bound, named).await;
        let address = named.ok().and_then(|named| named.ok()?.address);
        address.ok_or_else(|| Error::Refused("no primary serves".to_owned()))
    };
    let pgbench = (options.store == StoreKind::Postgres).then_some(Pgbench {
        script: "tpcb-like",
        clients: PGBENCH_CLIENTS,
        lasting: MINUTE,
        rate: options.pgbench_rate,
        is_guarded: true,
    });
    let ((epoch, term), starts) = (stack.epoch_and_term().await?, starts(&mut stack));
    if pgbench.is_some() {
        Pgbench::prepare(primary().await?, PGBENCH_CLIENTS).await?;
    }
    let writers = Writers::start(S::write(options), follower, ["soak"], PACE);
    let busy = busy_loops(context, &launcher)?;
    let (began, mut harm) = (Moment::now(), Harm::default());
    for minute in 1..=minutes {
        let mut of_pgbench = String::new();
        if let Some(pgbench) = pgbench {
            let achieved = pgbench.run(primary().await?).await?;
            committed += achieved.committed;
            harm.failed_transactions += achieved.failed;
            let (failed, errors) = (harm.failed_transactions, achieved.errors);
            of_pgbench = format!("; pgbench: {committed} committed, {failed} failed {errors}");
        }
        let left = (MINUTE * minute).as_secs_f64() - Moment::now().ms_since(began) / 1_000.0;
        tokio::time::sleep(Duration::from_secs_f64(left.max(0.0))).await;
        let (now, (_, trace)) = (Moment::now(), writers.seen().remove(0));
        let (epoch_now, term_now) = SETTLE
            .until("the epoch", async || {
                stack.epoch_and_term().await.map_err(|why| why.to_string())
            })
            .await?;
        (harm.failovers, harm.restarts) = (epoch_now - epoch, self::starts(&mut stack) - starts);
        let _closed = writeln!(
            std::io::stdout(),
            "{minute} min with {} busy cores: {} false failovers, {} restarts, {} new terms, {} writes, {} refused, \
             longest gap {:.0} ms; {}{of_pgbench}",
            busy.len(),
            harm.failovers,
            harm.restarts,
            term_now.saturating_sub(term),
            trace.acks.len(),
            trace.refused.len(),
            trace.longest_gap_ms(began, now),
            machine(&stack)?,
        );
    }
    if harm != Harm::default() {
        let receipt = stack.receipt().await?;
        return Err(Error::Refused(format!(
            "{harm:?}; the last receipt: {receipt:?}"
        )));
    }
    stack.stop().await
}

fn busy_loops(context: &Context<'_>, launcher: &Launcher) -> Result<Vec<Process>, Error> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let start = |core| {
        let (name, hub) = (format!("busy-{core}.sh"), &context.network.hub);
        launcher.start(hub, &name, Path::new("sh"), &[], "while :; do :; done")
    };
    (0..context.options.busy_cores.unwrap_or(cores))
        .map(start)
        .collect()
}

fn starts<S: Measured>(stack: &mut Tenure<S>) -> usize {
    (0..NODES).map(|node| stack.store(node).starts()).sum()
}

/// The load average, and the most memory that an agent has had.
fn machine(stack: &impl Stack) -> Result<String, Error> {
    let peak_kib = |node| {
        let pid = stack.agent(node)?.pid()?.cast_signed();
        procfs::process::Process::new(pid)
            .ok()?
            .status()
            .ok()?
            .vmhwm
    };
    let peaks: Option<Vec<u64>> = (0..NODES).map(peak_kib).collect();
    let peaks = peaks.ok_or_else(|| Error::Refused("an agent has exited".to_owned()))?;
    let peak_mb = peaks.into_iter().max().unwrap_or(0) as f64 * 1_024.0 / 1e6;
    let load = procfs::LoadAverage::current().map_err(Error::failed("reading the load"))?;
    Ok(format!(
        "load {:.1}, peak RSS of an agent {peak_mb:.1} MB",
        load.one
    ))
}
