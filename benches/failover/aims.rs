//! Tenure's aims for each store. The bench judges Sentinel by the same aims.

use tenure_benches::summary::{median, quantile, readable};

use crate::metric::Metric;
use crate::options::{Fault, Setup};

/// A limit for the samples of one metric. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
enum Limit {
    MedianAndMaxBelow(f64, f64),
    MedianBelow(f64),
    AtMost(f64),
    /// A tenth of Patroni's median, or 1.5 times that of the steps by hand if that is longer.
    BesidePatroni,
    Zero,
}

/// A limit for one metric, over some faults.
pub struct Aim(&'static [Fault], Metric, Limit);

/// The limit for a failover after the primary's process exits.
const AT_ONCE: Limit = Limit::MedianAndMaxBelow(50.0, 250.0);
/// The limit for a failover that must wait for the lease to expire.
const AFTER_LEASE: Limit = Limit::MedianAndMaxBelow(1_300.0, 2_000.0);
/// The limit for the failover of a store that hangs: the default `stuck_after`, and 300 ms.
const AFTER_STUCK: Limit = Limit::MedianBelow(2_300.0);
/// On two busy cores, scheduling alone delays a writer by this much.
const NO_GAP: Limit = Limit::AtMost(50.0);

pub const REDIS: &[Aim] = &[
    Aim(&[Fault::Kill], Metric::Served, AT_ONCE),
    Aim(&[Fault::Stop], Metric::Served, AFTER_LEASE),
    Aim(&[Fault::Stop], Metric::StalePlain, Limit::Zero),
    Aim(&[Fault::Stop], Metric::Stale, Limit::Zero),
    Aim(&[Fault::Hang], Metric::Served, AFTER_STUCK),
    Aim(&[Fault::Hang], Metric::Stale, Limit::Zero),
    Aim(&[Fault::Cut], Metric::Served, AFTER_LEASE),
    Aim(&[Fault::Cut], Metric::StalePlain, Limit::Zero),
    Aim(&[Fault::Cut], Metric::Stale, Limit::Zero),
    Aim(&[Fault::ServerLoss], Metric::Changes, Limit::Zero),
    Aim(&[Fault::ServerLoss], Metric::GapAfter, NO_GAP),
    Aim(&[Fault::Switchover], Metric::Refused, Limit::Zero),
    Aim(
        &[Fault::Switchover],
        Metric::Pause,
        Limit::MedianBelow(50.0),
    ),
    Aim(&Fault::ALL, Metric::Lost, Limit::Zero),
    Aim(&Fault::ALL, Metric::Unfinished, Limit::Zero),
];

pub const MARIADB: &[Aim] = &[
    Aim(&[Fault::Kill], Metric::Served, Limit::MedianBelow(150.0)),
    Aim(&[Fault::Hang], Metric::Served, AFTER_STUCK),
    Aim(
        &[Fault::Switchover],
        Metric::Pause,
        Limit::MedianBelow(100.0),
    ),
    Aim(&[Fault::Switchover], Metric::Unknown, Limit::Zero),
    Aim(&Fault::ALL, Metric::Stale, Limit::Zero),
    Aim(&Fault::ALL, Metric::Lost, Limit::Zero),
    Aim(&Fault::ALL, Metric::Unfinished, Limit::Zero),
];

pub const POSTGRES: &[Aim] = &[
    Aim(&[Fault::Kill], Metric::Served, Limit::BesidePatroni),
    Aim(&[Fault::Switchover], Metric::Pause, Limit::BesidePatroni),
    Aim(&[Fault::Stop], Metric::Served, Limit::BesidePatroni),
    Aim(&Fault::ALL, Metric::Stale, Limit::Zero),
    Aim(&Fault::ALL, Metric::Lost, Limit::Zero),
    Aim(&Fault::ALL, Metric::Unfinished, Limit::Zero),
];

/// The medians of Patroni and of the steps by hand in the same run.
#[derive(Clone, Copy)]
struct Peers {
    patroni: f64,
    by_hand: f64,
}

impl Peers {
    fn limit(self) -> f64 {
        (self.patroni / 10.0).max(self.by_hand * 1.5)
    }
}

/// The results of one aim.
#[derive(Debug)]
pub struct Outcome {
    pub aim: String,
    wanted: String,
    /// One result for each system.
    pub seen: Vec<Seen>,
}

/// One system's result.
#[derive(Debug, Default)]
pub struct Seen {
    pub figure: String,
    /// `None` if there are no samples.
    pub met: Option<bool>,
}

impl Aim {
    /// Judges each system by its `samples`.
    pub fn judge<'a>(
        &self,
        systems: &[String],
        samples: impl Fn(&str, Fault, Metric) -> &'a [f64],
    ) -> Outcome {
        let Self(faults, metric, limit) = *self;
        let of = |system: &str| {
            let all = faults
                .iter()
                .flat_map(|fault| samples(system, *fault, metric));
            all.copied().collect::<Vec<_>>()
        };
        let [patroni, by_hand] =
            [Setup::Patroni, Setup::ByHand].map(|peer| median(&of(&peer.name())));
        let peers = patroni
            .zip(by_hand)
            .map(|(patroni, by_hand)| Peers { patroni, by_hand });
        let seen = systems.iter().map(|system| limit.judge(&of(system), peers));
        let which = match faults {
            [one] => one.name(),
            _ => "all faults",
        };
        Outcome {
            aim: format!("{which}: {}", metric.name()),
            wanted: limit.text(peers),
            seen: seen.collect(),
        }
    }
}

impl Limit {
    fn text(self, peers: Option<Peers>) -> String {
        match self {
            Self::MedianAndMaxBelow(median, max) => format!("median < {median} ms, max < {max} ms"),
            Self::MedianBelow(median) => format!("median < {median} ms"),
            Self::AtMost(max) => format!("at most {max} ms"),
            Self::BesidePatroni => format!(
                "median at most {} ms: 0.1 of Patroni, or 1.5 of by hand",
                peers.map_or("?".to_owned(), |peers| readable(peers.limit()))
            ),
            Self::Zero => "0".to_owned(),
        }
    }

    fn judge(self, samples: &[f64], peers: Option<Peers>) -> Seen {
        let (Some(middle), Some(greatest)) = (median(samples), quantile(samples, 1.0)) else {
            return Seen::default();
        };
        let (figure, met) = match self {
            Self::MedianAndMaxBelow(median, max) => (
                format!("{} / {}", readable(middle), readable(greatest)),
                middle < median && greatest < max,
            ),
            Self::MedianBelow(median) => (readable(middle), middle < median),
            Self::AtMost(max) => (readable(greatest), greatest <= max),
            Self::BesidePatroni => {
                let Some(peers) = peers else {
                    return Seen::default();
                };
                let (of_patroni, of_hand) = (middle / peers.patroni, middle / peers.by_hand);
                let figure = format!("{} ({of_patroni:.3}, {of_hand:.2})", readable(middle));
                (figure, middle <= peers.limit())
            }
            Self::Zero => {
                let (total, faults) = (samples.iter().sum::<f64>(), samples.len());
                (format!("{total:.0} in {faults} faults"), total <= 0.0)
            }
        };
        Seen {
            figure,
            met: Some(met),
        }
    }
}

impl Outcome {
    /// A row of the table of aims.
    pub fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.aim.clone(), self.wanted.clone()];
        cells.extend(self.seen.iter().map(|seen| match seen.met {
            Some(true) => format!("{}: met", seen.figure),
            Some(false) => format!("{}: MISSED", seen.figure),
            None => "not measured".to_owned(),
        }));
        cells
    }
}
