//! The server's counters. Each scrape reads the other metrics from the state or the controller.
//!
//! A scrape copies the counts and formats them afterwards. Otherwise requests would wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use tenure_core::records::{Cause, Phase, Receipt, Timeline};
use tenure_core::values::{Epoch, HookName, Millis, ServiceName, buckets};
use tenure_storage::LogReader;

use crate::config::hooks::Hook;

#[rustfmt::skip]
pub(crate) mod names;
pub(crate) mod backups;
mod page;

pub(crate) use page::Page;

/// The label of a method that does not exist. Callers could otherwise make up any number of series.
pub(crate) const OTHER: &str = "other";
/// The maximum number of methods that one surface has in the metrics.
const METHODS_MAX: usize = 128;

/// The counts of one server since its start.
pub(crate) struct Meters {
    log: LogReader,
    /// The request counts, by surface and then by method.
    requests: Mutex<BTreeMap<&'static str, BTreeMap<String, Method>>>,
    proposals: Mutex<BTreeMap<&'static str, Histogram>>,
    heartbeats: Histogram,
    rare: Mutex<Rare>,
    pub(crate) leader_changes: AtomicU64,
    pub(crate) compactions: AtomicU64,
}

#[derive(Clone)]
struct Method {
    codes: BTreeMap<String, u64>,
    took: Histogram,
}

/// Counts that seldom change, and can share one lock.
#[derive(Clone, Default)]
struct Rare {
    watchers: BTreeMap<&'static str, Arc<AtomicU64>>,
    outages: BTreeMap<(ServiceName, Cause), Histogram>,
    /// The epoch of each service's latest change in `outages`.
    counted: BTreeMap<ServiceName, Epoch>,
    steps: BTreeMap<Phase, Histogram>,
    /// The numbers of failed and of successful attempts, for each hook.
    hooks: BTreeMap<HookName, [u64; 2]>,
    hook_errors: BTreeMap<HookName, String>,
    backups: Option<backups::BackupStatus>,
}

/// Counts as one watcher until it is dropped.
pub(crate) struct Watching(Arc<AtomicU64>);

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Meters {
    pub(crate) fn new(log: LogReader) -> Arc<Meters> {
        Arc::new(Meters {
            log,
            requests: Mutex::default(),
            proposals: Mutex::default(),
            heartbeats: outage(),
            rare: Mutex::new(Rare {
                watchers: [("grpc", Arc::default())].into(),
                ..Rare::default()
            }),
            leader_changes: AtomicU64::new(0),
            compactions: AtomicU64::new(0),
        })
    }

    /// Counts the attempts of these hooks from now on, and forgets all others.
    pub(crate) fn set_hooks(&self, hooks: &[Hook]) {
        let mut rare = self.rare.lock();
        let counted = |hook: &Hook| {
            (
                hook.name.clone(),
                rare.hooks.get(&hook.name).copied().unwrap_or_default(),
            )
        };
        rare.hooks = hooks.iter().map(counted).collect();
        rare.hook_errors
            .retain(|name, _| hooks.iter().any(|hook| hook.name == *name));
    }

    pub(crate) fn set_backups(&self, standing: Option<backups::BackupStatus>) {
        self.rare.lock().backups = standing;
    }

    pub(crate) fn has_backup_schedule(&self) -> bool {
        self.rare.lock().backups.is_some()
    }

    /// The age of the latest scheduled backup, and why the next one is missing. None while all is
    /// well.
    pub(crate) fn late_backup(&self) -> Option<(tenure_core::values::Millis, String)> {
        self.rare.lock().backups.as_ref()?.late()
    }

    /// Counts an answered request. Allocates only for a new method or code.
    pub(crate) fn request(&self, surface: &'static str, method: &str, code: &str, took: Duration) {
        let mut all = self.requests.lock();
        let methods = all.entry(surface).or_default();
        let is_full = methods.len() >= METHODS_MAX;
        let counts = match methods.get_mut(method) {
            Some(known) => known,
            None => {
                let (codes, took) = (BTreeMap::new(), fast());
                let name = if is_full { OTHER } else { method }.to_owned();
                methods.entry(name).or_insert(Method { codes, took })
            }
        };
        counts.took.observe(took.as_secs_f64());
        match counts.codes.get_mut(code) {
            Some(count) => *count += 1,
            None => drop(counts.codes.insert(code.to_owned(), 1)),
        }
    }

    /// Whether a request for this method was counted before.
    pub(crate) fn knows(&self, surface: &str, method: &str) -> bool {
        let all = self.requests.lock();
        all.get(surface)
            .is_some_and(|methods| methods.contains_key(method))
    }

    pub(crate) fn watcher(&self, surface: &'static str) -> Watching {
        let mut rare = self.rare.lock();
        let count = rare.watchers.entry(surface).or_default();
        count.fetch_add(1, Relaxed);
        Watching(count.clone())
    }

    pub(crate) fn proposal(&self, outcome: &'static str, took: Duration) {
        let mut all = self.proposals.lock();
        all.entry(outcome)
            .or_insert_with(fast)
            .observe(took.as_secs_f64());
    }

    pub(crate) fn heartbeat(&self, gap: Duration) {
        self.heartbeats.observe(gap.as_secs_f64());
    }

    /// Counts a change of primary that the new primary has confirmed. A repeated confirmation is
    /// ignored.
    pub(crate) fn change(&self, receipt: &Receipt, timeline: &Timeline) {
        let (service, cause) = (&receipt.service, receipt.account.cause);
        let seconds = |millis: Millis| millis.0 as f64 / 1_000.0;
        let mut rare = self.rare.lock();
        if rare.counted.insert(service.clone(), receipt.epoch) == Some(receipt.epoch) {
            return;
        }
        for (phase, start, end) in Phase::spans(timeline) {
            let step = rare.steps.entry(phase).or_insert_with(outage);
            step.observe(seconds(end.minus(start)));
            if phase == Phase::Confirmed {
                let outages = rare.outages.entry((service.clone(), cause));
                outages.or_insert_with(outage).observe(seconds(end));
            }
        }
    }

    pub(crate) fn hook_attempt(&self, hook: &HookName, sent: &Result<(), String>) {
        let mut rare = self.rare.lock();
        rare.hooks.entry(hook.clone()).or_default()[usize::from(sent.is_ok())] += 1;
        match sent {
            Ok(()) => rare.hook_errors.remove(hook),
            Err(why) => rare.hook_errors.insert(hook.clone(), why.clone()),
        };
    }

    /// The hooks in this server's configuration.
    pub(crate) fn hooks(&self) -> Vec<HookName> {
        self.rare.lock().hooks.keys().cloned().collect()
    }

    pub(crate) fn log(&self) -> &LogReader {
        &self.log
    }

    /// The hooks whose latest attempt failed, each with the error.
    pub(crate) fn failing_hooks(&self) -> BTreeMap<HookName, String> {
        self.rare.lock().hook_errors.clone()
    }

    /// See [`LogReader::sync_p99`].
    pub(crate) fn sync_p99(&self) -> Option<Duration> {
        self.log.sync_p99()
    }

    pub(crate) fn write(&self, page: &mut Page) {
        page.histogram(names::LOG_SYNC, &[], &self.log.syncs());
        page.put(names::LOG_BYTES, &[], self.log.file_bytes());
        page.put(
            names::LEADER_CHANGES,
            &[],
            self.leader_changes.load(Relaxed),
        );
        page.put(names::COMPACTIONS, &[], self.compactions.load(Relaxed));
        page.histogram(names::HEARTBEAT_GAP, &[], &self.heartbeats);
        let proposals = self.proposals.lock().clone();
        for (outcome, took) in &proposals {
            page.histogram(names::PROPOSALS, &[outcome], took);
        }
        let requests = self.requests.lock().clone();
        for (surface, methods) in &requests {
            for (method, counts) in methods {
                page.histogram(names::REQUEST_DURATION, &[surface, method], &counts.took);
                for (code, count) in &counts.codes {
                    page.put(names::REQUESTS, &[surface, method, code], *count);
                }
            }
        }
        let rare = self.rare.lock().clone();
        for (surface, count) in &rare.watchers {
            page.put(names::WATCHERS, &[surface], count.load(Relaxed));
        }
        for (hook, [failed, delivered]) in &rare.hooks {
            page.put(names::HOOK_ATTEMPTS, &[hook, &"failed"], *failed);
            page.put(names::HOOK_ATTEMPTS, &[hook, &"delivered"], *delivered);
        }
        for (phase, took) in &rare.steps {
            page.histogram(names::CHANGE_STEP, &[&phase.step()], took);
        }
        for ((service, cause), outages) in &rare.outages {
            page.histogram(names::CHANGE_OUTAGE, &[service, &cause.code()], outages);
        }
    }
}

fn fast() -> Histogram {
    Histogram::new(buckets::fast().map(|bound| bound.as_secs_f64()))
}

fn outage() -> Histogram {
    Histogram::new(buckets::outage().map(|bound| bound.as_secs_f64()))
}
