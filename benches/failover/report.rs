//! The report: samples by fault, metric and system, as tables and as JSON.

use std::collections::BTreeMap;

use tenure_benches::report::{self as shared, Conditions};
use tenure_benches::summary::{median, quantile, readable, table};

use crate::aims::{Aim, Outcome};
use crate::metric::Metric;
use crate::options::Fault;

/// All results, and the conditions of the run.
#[derive(Debug)]
pub struct Report {
    conditions: Conditions,
    /// The names of the systems, in the order of their turns.
    systems: Vec<String>,
    rows: Vec<Row>,
    aims: Vec<Outcome>,
    /// Each note, with the number of its occurrences.
    notes: BTreeMap<String, u32>,
}

#[derive(Debug)]
struct Row {
    fault: &'static str,
    metric: Metric,
    unit: &'static str,
    columns: Vec<Column>,
}

#[derive(Debug)]
struct Column {
    name: String,
    median: Option<f64>,
    p95: Option<f64>,
    greatest: Option<f64>,
    total: f64,
    samples: Vec<f64>,
}

impl Column {
    fn add(&mut self, sample: f64) {
        self.samples.push(sample);
        self.total += sample;
        self.median = median(&self.samples);
        self.p95 = quantile(&self.samples, 0.95);
        self.greatest = quantile(&self.samples, 1.0);
    }

    /// Times as median, p95 and maximum; counts as the total and the most in one round.
    fn cell(&self, unit: &str) -> String {
        let text = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), readable);
        if unit == "count" {
            return format!("{} (most {})", whole(self.total), text_of(self.greatest));
        }
        [self.median, self.p95, self.greatest].map(text).join(" / ")
    }
}

fn text_of(count: Option<f64>) -> String {
    count.map_or_else(|| "-".to_owned(), whole)
}

/// A count without digits after the point.
fn whole(count: f64) -> String {
    if count < 1_000.0 {
        return format!("{count:.0}");
    }
    readable(count)
}

impl Report {
    #[must_use]
    pub fn new(conditions: Conditions, systems: Vec<String>) -> Self {
        Self {
            systems,
            conditions,
            rows: Vec::new(),
            aims: Vec::new(),
            notes: BTreeMap::new(),
        }
    }

    /// Adds a sample. Rows and columns appear in the order of their first sample.
    pub fn add(&mut self, system: &str, fault: Fault, metric: Metric, value: f64) {
        let row = self.row_of(fault, metric);
        let at = row.columns.iter().position(|column| column.name == system);
        let at = at.unwrap_or_else(|| {
            row.columns.push(Column {
                name: system.to_owned(),
                median: None,
                p95: None,
                greatest: None,
                total: 0.0,
                samples: Vec::new(),
            });
            row.columns.len() - 1
        });
        row.columns[at].add(value);
    }

    fn row_of(&mut self, fault: Fault, metric: Metric) -> &mut Row {
        let fault = fault.name();
        let is = |row: &Row| row.fault == fault && row.metric == metric;
        let at = self.rows.iter().position(is).unwrap_or_else(|| {
            self.rows.push(Row {
                fault,
                metric,
                unit: metric.unit(),
                columns: Vec::new(),
            });
            self.rows.len() - 1
        });
        &mut self.rows[at]
    }

    /// Adds a fact that a reader of the figures must know.
    pub fn note(&mut self, note: String) {
        *self.notes.entry(note).or_default() += 1;
    }

    /// All samples of one figure of one system, in the order in which they were taken.
    pub fn samples(&self, system: &str, fault: Fault, metric: Metric) -> &[f64] {
        let row = self
            .rows
            .iter()
            .find(|row| row.fault == fault.name() && row.metric == metric);
        let column = row.and_then(|row| row.columns.iter().find(|column| column.name == system));
        column
            .map(|column| column.samples.as_slice())
            .unwrap_or_default()
    }

    /// Judges the aims, once all samples are there.
    pub fn judge(&mut self, aims: &[Aim]) {
        let systems: Vec<String> = self.systems.clone();
        let judge = |aim: &Aim| {
            aim.judge(&systems, |system, fault, metric| {
                self.samples(system, fault, metric)
            })
        };
        self.aims = aims.iter().map(judge).collect();
    }

    /// Conditions, a table per fault, the aims, and the notes as text.
    #[must_use]
    pub fn text(&self) -> String {
        let systems = self.systems.clone();
        let mut text = self.conditions.text();
        for fault in Fault::ALL {
            let rows: Vec<Vec<String>> = self
                .rows
                .iter()
                .filter(|row| row.fault == fault.name())
                .map(|row| row.cells(&systems))
                .collect();
            if !rows.is_empty() {
                text.push('\n');
                text.push_str(&table(&head(fault, &systems), &rows));
            }
        }
        let head = [vec!["aim".to_owned(), "wanted".to_owned()], systems].concat();
        let aims: Vec<_> = self.aims.iter().map(Outcome::cells).collect();
        text.push('\n');
        text.push_str(&table(&head, &aims));
        for (note, times) in &self.notes {
            text.push_str(&format!("\nNote: {note} ({times} times)"));
        }
        if !self.notes.is_empty() {
            text.push('\n');
        }
        text
    }

    /// All samples in the form that the other benchmarks have: once as `FAULT: Metric`, and once
    /// for all faults together.
    pub fn to_shared(&self) -> shared::Report {
        let mut all = shared::Report::new(self.conditions.clone());
        for Row {
            fault,
            metric,
            unit,
            columns,
        } in &self.rows
        {
            for column in columns {
                for sample in &column.samples {
                    all.add(&column.name, &format!("{fault}: {metric:?}"), unit, *sample);
                    all.add(&column.name, &format!("{metric:?}"), unit, *sample);
                }
            }
        }
        for note in self.notes.keys() {
            all.note(note.clone());
        }
        all
    }
}

fn head(fault: Fault, systems: &[String]) -> Vec<String> {
    let mut head = vec![
        format!("{fault}: median / p95 / max"),
        "unit".to_owned(),
        "n".to_owned(),
    ];
    head.extend(systems.iter().cloned());
    let others = systems.get(1..).unwrap_or_default();
    head.extend(others.iter().map(|name| format!("{name} / {}", systems[0])));
    head
}

impl Row {
    fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The cells of a table row. Times also get the ratio of each median to that of the first
    /// system.
    fn cells(&self, systems: &[String]) -> Vec<String> {
        let most = self.columns.iter().map(|column| column.samples.len()).max();
        let mut cells = vec![
            self.metric.name().to_owned(),
            self.unit.to_owned(),
            most.unwrap_or(0).to_string(),
        ];
        for name in systems {
            let column = self.column(name);
            cells.push(column.map_or_else(|| "-".to_owned(), |column| column.cell(self.unit)));
        }
        let median_of = |name: &String| self.column(name).and_then(|column| column.median);
        let base = systems.first().and_then(median_of);
        for name in systems.iter().skip(1) {
            cells.push(match (median_of(name), base) {
                (Some(own), Some(base)) if self.unit == "ms" && base > 0.0 => {
                    format!("{:.3}", own / base)
                }
                (_, _) => "-".to_owned(),
            });
        }
        cells
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aims::{MARIADB, POSTGRES, REDIS};

    /// A report of two systems without samples.
    fn empty() -> Report {
        let conditions = Conditions::look(&std::env::temp_dir(), &[], Vec::new()).expect("a disk");
        Report::new(
            conditions,
            ["sentinel-500", "tenure"].map(str::to_owned).into(),
        )
    }

    /// Judges Tenure's samples, and returns its result for the aim whose name contains `name`.
    fn outcome(
        aims: &[Aim],
        samples: &[(Fault, Metric, f64)],
        name: &str,
    ) -> (Option<bool>, String) {
        let mut report = empty();
        for &(fault, metric, value) in samples {
            report.add("tenure", fault, metric, value);
        }
        report.judge(aims);
        let outcome = report
            .aims
            .iter()
            .find(|outcome| outcome.aim.contains(name));
        let seen = &outcome.expect("there is such an aim").seen;
        assert_eq!(seen[0].met, None, "Sentinel has no samples");
        (seen[1].met, seen[1].figure.clone())
    }

    #[test]
    fn one_slow_round_misses_the_aim() {
        let met = |aims, times: [f64; 3]| {
            let samples = times.map(|ms| (Fault::Kill, Metric::Served, ms));
            outcome(aims, &samples, "kill: signal to the first").0
        };
        assert_eq!(met(REDIS, [20.0, 30.0, 249.0]), Some(true));
        assert_eq!(met(REDIS, [20.0, 30.0, 250.0]), Some(false));
        assert_eq!(met(MARIADB, [20.0, 120.0, 250.0]), Some(true));
        assert_eq!(met(MARIADB, [20.0, 150.0, 250.0]), Some(false));
    }

    #[test]
    fn the_longer_of_the_two_limits_applies_to_postgres() {
        let met = |patroni, by_hand, tenure| {
            let mut report = empty();
            for (system, ms) in [
                ("patroni", patroni),
                ("by-hand", by_hand),
                ("tenure", tenure),
            ] {
                report.add(system, Fault::Kill, Metric::Served, ms);
            }
            report.judge(POSTGRES);
            report.aims[0].seen[1].met
        };
        assert_eq!(met(3_000.0, 100.0, 299.0), Some(true));
        assert_eq!(met(3_000.0, 100.0, 301.0), Some(false));
        assert_eq!(met(3_000.0, 300.0, 449.0), Some(true));
        assert_eq!(met(3_000.0, 300.0, 451.0), Some(false));
    }

    #[test]
    fn a_single_lost_write_misses_the_aim() {
        let samples = [
            (Fault::Kill, Metric::Lost, 0.0),
            (Fault::Cut, Metric::Lost, 1.0),
        ];
        for aims in [REDIS, MARIADB] {
            let (met, figure) = outcome(aims, &samples, "writes lost");
            assert_eq!((met, figure.as_str()), (Some(false), "1 in 2 faults"));
            assert_eq!(outcome(aims, &samples[..1], "writes lost").0, Some(true));
        }
    }

    #[test]
    fn times_have_a_ratio_and_counts_a_total() {
        let mut report = empty();
        let mut add = |system, metric, value| report.add(system, Fault::Kill, metric, value);
        for ms in [1_700.0, 1_800.0, 1_600.0] {
            add("sentinel-500", Metric::Served, ms);
        }
        add("tenure", Metric::Served, 17.0);
        add("tenure", Metric::Lost, 2.0);
        add("tenure", Metric::Lost, 3.0);
        let text = report.text();
        assert!(text.contains("1,700 / 1,800 / 1,800"), "{text}");
        assert!(text.contains("0.010"), "{text}");
        assert!(text.contains("5 (most 3)"), "{text}");
    }
}
