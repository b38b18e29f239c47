//! Keeps all cores busy and inflicts no fault. So every failover is a false one.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use testkit::Error;
use testkit::cluster::Access;
use testkit::failover::moment::Moment;
use testkit::failover::writers::Writers;

use crate::context::Context;
use crate::stack::Stack;
use crate::stores::Measured;
use crate::tenure::Tenure;

/// A slow writer keeps the data of an hour small.
const PACE: Duration = Duration::from_millis(10);

/// Prints one line each minute. Fails if the primary has moved.
pub async fn run<S: Measured>(context: &Context<'_>, minutes: u32) -> Result<(), Error> {
    let (_data, launcher) = context.launcher()?;
    let mut stack = Tenure::<S>::start(context, &launcher, Access::Open).await?;
    if let Some(lease_ms) = context.options.lease_ms {
        stack.set_lease(lease_ms).await?;
    }
    let say = |line: String| drop(writeln!(std::io::stdout(), "{line}"));
    let (epoch, term) = stack.epoch_and_term().await?;
    let writers = Writers::start(
        S::write(context.options),
        stack.follow().await?,
        ["soak"],
        PACE,
    );
    let mut busy = Vec::new();
    for core in 0..std::thread::available_parallelism().map_or(1, usize::from) {
        let (name, hub) = (format!("busy-{core}.sh"), &context.network.hub);
        busy.push(launcher.start(hub, &name, Path::new("sh"), &[], "while :; do :; done")?);
    }
    let (began, mut failovers) = (Moment::now(), 0);
    for minute in 1..=minutes {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let (now, (_, trace)) = (Moment::now(), writers.seen().remove(0));
        let (epoch_now, term_now) = stack.epoch_and_term().await?;
        failovers = epoch_now - epoch;
        say(format!(
            "{minute} min with {} busy cores: {failovers} false failovers, {} new terms, {} writes, {} refused, \
             longest gap {:.0} ms",
            busy.len(),
            term_now.saturating_sub(term),
            trace.acks.len(),
            trace.refused.len(),
            trace.longest_gap_ms(began, now),
        ));
    }
    if failovers > 0 {
        let receipt = stack.receipt().await?;
        return Err(Error::Refused(format!(
            "{failovers} false failovers; the last: {receipt:?}"
        )));
    }
    stack.stop().await
}
