//! Inflicts one fault on a settled system, waits until it settles again, and reads every
//! acknowledged write back.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::TryFutureExt as _;
use tenure_benches::summary::median;
use tenure_core::records::{Phase, Receipt};
use testkit::Error;
use testkit::failover::follower::Named;
use testkit::failover::moment::Moment;
use testkit::failover::trace::{Ack, Trace};
use testkit::failover::writer::Protocol;
use testkit::failover::writers::Writers;
use testkit::process::Process;
use testkit::store::Store as _;
use tokio::time::{sleep, timeout};

use crate::context::Context;
use crate::metric::{Figures, Metric};
use crate::options::Fault;
use crate::stack::Stack;
use crate::stores::Measured;

/// The number of acknowledged writes before the fault.
const WARM_UP_ACKS: u64 = 200;
const WARM_UP_BOUND: Duration = Duration::from_secs(20);
/// A slower failover counts as unfinished.
const FAILOVER_BOUND: Duration = Duration::from_secs(60);
/// How long the bench watches the writers before and after the loss of a server.
const QUIET: Duration = Duration::from_secs(3);
/// How long the bench watches the writers after a switchover.
const AFTER_CHANGE: Duration = Duration::from_millis(500);
/// How long the bench watches an old primary after it wakes or reconnects.
const AFTER_RETURN: Duration = Duration::from_secs(2);
/// The pause between two writes to the old primary.
const STALE_PACE: Duration = Duration::from_millis(1);

/// A change of primary, as the writers saw it.
#[derive(Clone, Copy)]
struct Moved {
    /// When the writers learned of the new primary.
    noticed: Moment,
    /// The new primary's first acknowledgement.
    first: Ack,
}

/// The key moments of one fault.
struct Timeline {
    signal: Moment,
    /// From this moment on, the old primary must acknowledge nothing.
    deposed: Moment,
    moved: Option<Moved>,
    /// Gaps between writes count up to this moment.
    until: Moment,
}

/// The result of one fault.
#[derive(Default)]
pub struct Observed {
    pub figures: Figures,
    /// Facts that a reader of the figures must know.
    pub notes: BTreeSet<String>,
}

/// Measures one fault. `label` starts the writers' names and must be unique for this stack.
pub async fn measure<S: Measured>(
    context: &Context<'_>,
    stack: &mut impl Stack<Store = S>,
    fault: Fault,
    label: &str,
) -> Result<Observed, Error> {
    let options = context.options;
    let old = stack.settled().await?;
    let names = (0..options.writers).map(|at| format!("{label}-{at}"));
    let pace = Duration::from_millis(options.pace_ms);
    let mut writers = Writers::start(S::write(options), stack.follow().await?, names, pace);
    let mut stale = Vec::new();
    if matches!(fault, Fault::Stop | Fault::Hang | Fault::Cut) {
        let (host, address) = (&context.network.hosts[old], stack.store(old).address());
        let (waited, plain) = S::stale_writes(options);
        let plain = plain.map(|write| (Metric::StalePlain, write));
        for (metric, write) in plain.into_iter().chain([(Metric::Stale, waited)]) {
            let name = format!("{label}-{metric:?}");
            let writer = Writers::pinned(write, host, address, name, STALE_PACE);
            writer.acknowledged(1, Duration::from_secs(10)).await?;
            stale.push((metric, writer));
        }
    }
    writers.acknowledged(WARM_UP_ACKS, WARM_UP_BOUND).await?;

    let timeline = inflict(context, stack, &writers, fault, old).await?;
    let primary = stack.settled().await?;
    let settled = Moment::now().ms_since(timeline.signal);
    let primary = stack.store(primary).address();
    let traces = writers.stop().await;

    let mut observed = Observed::default();
    observed.max(Metric::RoundTrip, round_trip_ms(primary));
    if let Some(Moved { noticed, first }) = timeline.moved {
        observed.max(Metric::Notice, noticed.ms_since(timeline.signal));
        observed.max(Metric::Served, first.at.ms_since(timeline.signal));
        if let Some(receipt) = stack.receipt().await? {
            observed.receipt(&receipt);
            // Sentinel gets no such figure: its `settled` includes the forced pause between two
            // failovers.
            observed.max(Metric::Whole, settled);
        }
    }
    for (name, trace) in &traces {
        let lost = S::Write::missing(primary, name, &trace.numbers()).await?;
        observed.writer(fault, &timeline, trace, &lost);
    }
    for (metric, mut writer) in stale {
        let (name, mut trace) = writer.stop().await.remove(0);
        if metric == Metric::StalePlain {
            // No system promises to keep a plain write from before the fault.
            trace.acks.retain(|ack| ack.at >= timeline.signal);
        }
        let lost = S::Write::missing(primary, &name, &trace.numbers()).await?;
        observed.stale_writer(metric, &timeline, &trace, &lost);
    }
    Ok(observed)
}

/// How long a closed port of this host takes to refuse a connection.
fn round_trip_ms(host: SocketAddr) -> f64 {
    let once = |_| {
        let began = Moment::now();
        let _refused = std::net::TcpStream::connect((host.ip(), 1));
        Moment::now().ms_since(began)
    };
    median(&Vec::from_iter((0..9).map(once))).unwrap_or_default()
}

/// Inflicts the fault, waits for its effect, and repairs it. `old` is the primary's node.
async fn inflict(
    context: &Context<'_>,
    stack: &mut impl Stack,
    writers: &Writers,
    fault: Fault,
    old: usize,
) -> Result<Timeline, Error> {
    let (network, frozen) = (
        &context.network,
        Duration::from_millis(context.options.frozen_ms),
    );
    let leader = match fault == Fault::Stop && context.options.with_leader {
        true => Some(stack.server().await?.freeze_for_now()?),
        false => None,
    };
    let signal = Moment::now();
    let moved = moved(writers, stack.store(old).address(), signal);
    let (moved, deposed) = match fault {
        Fault::ServerLoss => return lose_server(stack).await,
        Fault::Switchover => {
            let ((), moved) = tokio::try_join!(stack.switchover(), moved)?;
            sleep(AFTER_CHANGE).await;
            (moved, signal)
        }
        Fault::Kill => {
            stack.store(old).kill()?;
            stack.react(old).await?;
            let moved = moved.await?;
            stack.readmit(old, moved.first.by)?;
            (moved, signal)
        }
        Fault::Stop | Fault::Hang => {
            let agent = stack.agent(old).filter(|_| fault == Fault::Stop);
            agent.map_or(Ok(()), Process::freeze)?;
            stack.store(old).freeze()?;
            stack.react(old).await?;
            let moved = moved.await?;
            sleep(frozen).await;
            drop(leader);
            let woken = Moment::now();
            // This order is the worst case: the store runs before its agent can fence it.
            stack.store(old).thaw()?;
            stack.agent(old).map_or(Ok(()), Process::thaw)?;
            sleep(AFTER_RETURN).await;
            (moved, woken)
        }
        Fault::Cut => {
            network.cut(old).map_err(Error::failed("the cut"))?;
            let moved = stack.react(old).and_then(|()| moved).await;
            sleep(frozen).await;
            // Later rounds use the same network, so heal it even after a timeout.
            network
                .heal(old)
                .map_err(Error::failed("healing the cut"))?;
            let moved = moved?;
            sleep(AFTER_RETURN).await;
            (moved, moved.first.at)
        }
    };
    Ok(Timeline {
        signal,
        deposed,
        moved: Some(moved),
        until: moved.first.at.plus(AFTER_CHANGE),
    })
}

async fn lose_server(stack: &mut impl Stack) -> Result<Timeline, Error> {
    sleep(QUIET).await;
    let signal = Moment::now();
    let server = stack.server().await?;
    server.kill()?;
    sleep(QUIET).await;
    let until = Moment::now();
    server.start()?;
    Ok(Timeline {
        signal,
        deposed: signal,
        moved: None,
        until,
    })
}

/// Waits until the writers know a successor of `old`, and the successor has acknowledged a write.
async fn moved(writers: &Writers, old: SocketAddr, since: Moment) -> Result<Moved, Error> {
    let mut named = writers.follower.named.clone();
    let elsewhere =
        |named: &Named| named.at >= since && named.address.is_some_and(|other| other != old);
    let noticed = async {
        named
            .wait_for(elsewhere)
            .await
            .map_or(since, |named| named.at)
    };
    let (noticed, first) = tokio::join!(
        timeout(FAILOVER_BOUND, noticed),
        writers.moved(old, since, FAILOVER_BOUND)
    );
    Ok(Moved {
        first: first?,
        noticed: noticed.map_err(Error::failed("waiting for the notice"))?,
    })
}

impl Observed {
    fn add(&mut self, metric: Metric, count: usize) {
        *self.figures.entry(metric).or_default() += count as f64;
    }

    fn max(&mut self, metric: Metric, value: f64) {
        let figure = self.figures.entry(metric).or_insert(value);
        *figure = figure.max(value);
    }

    fn receipt(&mut self, receipt: &Receipt) {
        for (phase, metric) in [
            (Phase::Detected, Metric::Detected),
            (Phase::Fenced, Metric::Fenced),
            (Phase::Surveyed, Metric::Surveyed),
            (Phase::Committed, Metric::Committed),
            (Phase::Confirmed, Metric::Confirmed),
        ] {
            if let Some(at) = receipt.account.timeline.get(&phase) {
                self.max(metric, at.0 as f64);
            }
        }
        if let Some(outcome) = receipt.returned.as_ref().map(|returned| returned.rejoin) {
            self.notes.insert(format!("the old primary {outcome}"));
        }
    }

    /// Adds the trace of a writer that follows the primary.
    fn writer(&mut self, fault: Fault, timeline: &Timeline, trace: &Trace, lost: &BTreeSet<u64>) {
        let signal = timeline.signal;
        let before = trace.acks.iter().filter(|ack| ack.at < signal);
        if let Some(took) = median(&Vec::from_iter(before.map(|ack| ack.at.ms_since(ack.sent)))) {
            self.max(Metric::Write, took);
        }
        let refusals = trace.refusals_since(signal);
        let gap = trace.longest_gap_ms(signal, timeline.until);
        match fault {
            Fault::ServerLoss => {
                let before = trace.longest_gap_ms(signal.minus(QUIET), signal);
                self.max(Metric::GapBefore, before);
                self.max(Metric::GapAfter, gap);
            }
            Fault::Switchover => {
                self.max(Metric::Pause, gap);
                self.add(Metric::Refused, refusals.values().sum());
            }
            Fault::Kill | Fault::Stop | Fault::Hang | Fault::Cut => {}
        }
        self.max(Metric::Changes, trace.changes_since(signal) as f64);
        self.add(Metric::Unknown, trace.unknown_since(signal));
        self.add(Metric::Acknowledged, trace.acks.len());
        self.add(Metric::Lost, lost.len());
        self.notes.extend(trace.account_of(lost, signal));
        for code in refusals.keys() {
            self.notes.insert(format!("writes failed with {code}"));
        }
    }

    /// Adds the trace of a writer that stayed with the old primary.
    fn stale_writer(
        &mut self,
        metric: Metric,
        timeline: &Timeline,
        trace: &Trace,
        lost: &BTreeSet<u64>,
    ) {
        // A late answer is harmless if the write was sent before the fault and survived.
        let late = trace.acks.iter().filter(|ack| ack.at >= timeline.deposed);
        let stale = late.filter(|ack| ack.sent >= timeline.signal || lost.contains(&ack.number));
        self.add(metric, stale.count());
        if metric == Metric::StalePlain {
            self.add(Metric::StalePlainLost, lost.len());
        } else {
            self.add(Metric::Acknowledged, trace.acks.len());
            self.add(Metric::Lost, lost.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_answer_is_stale_unless_the_write_is_older_than_the_fault_and_survived() {
        let at = |ms| Moment::default().plus(Duration::from_millis(ms));
        let timeline = Timeline {
            signal: at(10),
            deposed: at(20),
            moved: None,
            until: at(40),
        };
        let stale = |sent, answered, lost: &[u64]| {
            let (mut trace, mut observed) = (Trace::default(), Observed::default());
            trace.acks.push(Ack {
                number: 7,
                sent: at(sent),
                at: at(answered),
                by: SocketAddr::from(([127, 0, 0, 1], 1)),
            });
            let lost = lost.iter().copied().collect();
            observed.stale_writer(Metric::Stale, &timeline, &trace, &lost);
            observed.figures[&Metric::Stale] > 0.0
        };
        assert!(stale(15, 30, &[]) && stale(5, 30, &[7]));
        assert!(!stale(5, 30, &[]) && !stale(15, 16, &[]));
    }
}
