//! Judges the history of one round. The register gets a full search. The counter, the queue and the
//! lock get the conditions that every linearizable history of their kind meets.

use std::collections::{BTreeMap, BTreeSet};

use testkit::linearizability::{self, Op, Operation};

/// Values and tokens never repeat, and are not zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// Answered by the version and the value.
    Read,
    /// Answered by 1 for a success, and the version afterwards.
    Swap {
        expected: u64,
        value: u64,
    },
    Increment,
    Count,
    Push(u64),
    Pop,
    /// Answered by 1 for a success.
    Lock(u64),
    Unlock(u64),
}

/// A request without an answer may take effect at any later time, or never.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub request: Request,
    pub invoked: u64,
    pub returned: u64,
    pub answer: Option<[u64; 2]>,
}

/// What the last primary has, after all calls.
pub struct End {
    pub register: [u64; 2],
    pub counter: u64,
    pub queue: Vec<u64>,
}

/// Each number counts calls.
#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// No order explains the register.
    Register,
    /// Answered increments or pushes that the store lacks.
    Lost(usize),
    /// Calls that saw a smaller count than an earlier call had seen.
    Stale(usize),
    /// Values that left the queue twice, or before an older one.
    OutOfOrder(usize),
    /// Locks that were given while another client held the lock.
    TwoHolders(usize),
}

pub fn check(calls: &[Call], end: &End) -> Vec<Finding> {
    type Count = (fn(usize) -> Finding, usize);
    let counts: [Count; 4] = [
        (Finding::Lost, lost(calls, end)),
        (Finding::Stale, stale(calls)),
        (Finding::OutOfOrder, out_of_order(calls, end)),
        (Finding::TwoHolders, two_holders(calls)),
    ];
    let counted = counts
        .into_iter()
        .filter(|count| count.1 > 0)
        .map(|(finding, count)| finding(count));
    counted
        .chain((!is_register(calls, end)).then_some(Finding::Register))
        .collect()
}

/// The answered calls of one request, each with the first number of its answer.
fn answered(calls: &[Call], request: Request) -> impl Iterator<Item = (&Call, u64)> {
    let calls = calls.iter().filter(move |call| call.request == request);
    calls.filter_map(|call| Some((call, call.answer?[0])))
}

fn is_register(calls: &[Call], end: &End) -> bool {
    let operation = |call: &Call| {
        let op = match (call.request, call.answer) {
            (Request::Read, Some([version, value])) => Op::Read(version, value),
            (Request::Swap { expected, value }, Some([1, version])) => Op::Wrote {
                expected,
                value,
                version,
            },
            (Request::Swap { expected, .. }, Some([_, actual])) => Op::Refused { expected, actual },
            (Request::Swap { expected, value }, None) => Op::Unknown { expected, value },
            _ => return None,
        };
        let (invoked, returned) = (call.invoked, call.returned);
        Some(Operation {
            invoked,
            returned,
            op,
        })
    };
    let last = Call {
        request: Request::Read,
        invoked: u64::MAX - 1,
        returned: u64::MAX - 1,
        answer: Some(end.register),
    };
    let operations = Vec::from_iter(calls.iter().chain([&last]).filter_map(operation));
    linearizability::check((0, 0), &operations).is_ok()
}

/// The answered pushes, by value.
fn pushes(calls: &[Call]) -> BTreeMap<u64, &Call> {
    let pushed = |call: &Call| {
        let Request::Push(value) = call.request else {
            return None;
        };
        call.answer.map(|_| value)
    };
    calls
        .iter()
        .filter_map(|call| Some((pushed(call)?, call)))
        .collect()
}

fn lost(calls: &[Call], end: &End) -> usize {
    let counts = Vec::from_iter(answered(calls, Request::Increment).map(|increment| increment.1));
    let kept = BTreeSet::from_iter(counts.iter().filter(|count| **count <= end.counter));
    let popped = answered(calls, Request::Pop).map(|pop| pop.1);
    let seen = BTreeSet::from_iter(popped.chain(end.queue.iter().copied()));
    let gone = pushes(calls)
        .keys()
        .filter(|value| !seen.contains(value))
        .count();
    // Each pop without an answer may have taken one value.
    let unanswered = calls
        .iter()
        .filter(|call| call.request == Request::Pop && call.answer.is_none());
    counts.len() - kept.len() + gone.saturating_sub(unanswered.count())
}

fn stale(calls: &[Call]) -> usize {
    let all =
        Vec::from_iter(answered(calls, Request::Increment).chain(answered(calls, Request::Count)));
    let is_stale = |(call, count): &&(&Call, u64)| {
        let before = count - u64::from(call.request == Request::Increment);
        all.iter()
            .any(|(earlier, seen)| earlier.returned < call.invoked && *seen > before)
    };
    all.iter().filter(is_stale).count()
}

fn out_of_order(calls: &[Call], end: &End) -> usize {
    let pops = answered(calls, Request::Pop).filter(|pop| pop.1 > 0);
    let pops = pops.map(|(call, value)| (value, call.invoked, call.returned));
    let pops =
        Vec::from_iter(pops.chain(end.queue.iter().map(|value| (*value, u64::MAX, u64::MAX))));
    let twice = pops.len() - BTreeSet::from_iter(pops.iter().map(|pop| pop.0)).len();
    let pushes = pushes(calls);
    let both = Vec::from_iter(
        pops.iter()
            .filter_map(|pop| Some((pushes.get(&pop.0)?, pop))),
    );
    let overtakes = both.iter().filter(|(push, (_, _, popped))| {
        both.iter()
            .any(|(older, (_, asked, _))| older.returned < push.invoked && popped < asked)
    });
    twice + overtakes.count()
}

fn two_holders(calls: &[Call]) -> usize {
    let held = |call: &Call| {
        let (Request::Lock(token), Some([1, _])) = (call.request, call.answer) else {
            return None;
        };
        let unlocks = calls
            .iter()
            .filter(|unlock| unlock.request == Request::Unlock(token));
        Some((
            call.returned,
            unlocks
                .map(|unlock| unlock.invoked)
                .min()
                .unwrap_or(u64::MAX),
        ))
    };
    let mut spans = Vec::from_iter(calls.iter().filter_map(held));
    spans.sort_unstable();
    spans
        .windows(2)
        .filter(|pair| pair[1].0 < pair[0].1)
        .count()
}
