//! Logs and counts refusals. They stay on this server, because anonymous clients must not write to
//! the replicated log.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::access::{AccessProblem, Denied};
use tenure_core::health::Finding;
use tenure_core::records::Subject;
use tenure_core::values::ServerId;
use tokio::time::Instant;

/// A caller's refusals are counted for this long.
const COUNTED_FOR: Duration = Duration::from_secs(600);
/// The audit logs at most one line for each caller in this interval.
const LOGGED_EVERY: Duration = Duration::from_secs(60);
/// A caller with more recent refusals than this is reported as a finding.
const USUAL_MAX: u64 = 20;
/// Most anonymous clients that the audit tracks separately. Named callers get the same number of
/// extra entries.
const CALLERS_MAX: usize = 256;

/// The recent refusals of one server, by address and name.
#[derive(Default)]
pub(crate) struct Audit {
    recent: Mutex<BTreeMap<(IpAddr, Subject), Tally>>,
    /// All refusals since the start, with an example of each kind.
    totals: Mutex<Vec<(Denied, u64)>>,
}

struct Tally {
    since: Instant,
    logged: Option<Instant>,
    count: u64,
    used_replaced_key: bool,
}

impl Audit {
    /// Notes a refusal. `who` is [`Subject::Caller`] unless the name is proven.
    pub(crate) fn refused(&self, from: IpAddr, who: &Subject, what: &str, why: &Denied) {
        self.count(why);
        let now = Instant::now();
        let mut recent = self.recent.lock();
        recent.retain(|_, tally| now < tally.since + COUNTED_FOR);
        let room = if *who == Subject::Caller {
            CALLERS_MAX
        } else {
            2 * CALLERS_MAX
        };
        let key = (from, who.clone());
        if recent.len() >= room && !recent.contains_key(&key) {
            return;
        }
        let tally = recent.entry(key).or_insert(Tally {
            since: now,
            logged: None,
            count: 0,
            used_replaced_key: false,
        });
        tally.count += 1;
        tally.used_replaced_key |= *why == Denied::UnknownKey;
        if tally.logged.is_none_or(|at| now >= at + LOGGED_EVERY) {
            tally.logged = Some(now);
            let count = tally.count;
            drop(recent);
            tracing::warn!(target: "audit", %from, what, count, "{who} is refused: {why}");
        }
    }

    fn count(&self, why: &Denied) {
        let mut totals = self.totals.lock();
        match totals
            .iter_mut()
            .find(|total| discriminant(&total.0) == discriminant(why))
        {
            Some((_, count)) => *count += 1,
            None => totals.push((why.clone(), 1)),
        }
    }

    pub(crate) fn totals(&self) -> Vec<(Denied, u64)> {
        self.totals.lock().clone()
    }

    pub(super) fn findings(&self, own: ServerId) -> Vec<Finding> {
        let mut recent = self.recent.lock();
        recent.retain(|_, tally| tally.since.elapsed() < COUNTED_FOR);
        let mut found = Vec::new();
        for ((from, who), _) in recent.iter().filter(|(_, tally)| tally.used_replaced_key) {
            let from = from.to_string();
            found.push(AccessProblem::ReplacedKeyUsed { from }.about(who.clone()));
        }
        let count = recent.values().map(|tally| tally.count).sum();
        if let Some(((from, who), _)) = recent.iter().max_by_key(|(_, tally)| tally.count)
            && count > USUAL_MAX
        {
            let from = format!("{who} at {from}");
            found.push(AccessProblem::Refusals { count, from }.about(Subject::Server(own)));
        }
        found
    }
}
