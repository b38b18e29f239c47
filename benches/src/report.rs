//! Samples by metric and system, their medians and ratios, for people and for programs.

use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use testkit::Error;

use crate::conditions::Machine;
use crate::run::version_of;
use crate::summary::{median, readable, spread, table};

/// All samples, and the conditions of the run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// What a reader needs to judge the figures.
    pub conditions: Conditions,
    rows: Vec<Row>,
    notes: Vec<String>,
}

/// The conditions that a reader needs to judge the figures.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Conditions {
    /// Where the benchmark ran.
    pub machine: Machine,
    /// The name and the version of each measured program.
    pub versions: Vec<String>,
    /// Sentences on the settings and the method.
    pub method: Vec<String>,
}

/// The samples of one metric.
#[derive(Debug, Serialize, Deserialize)]
pub struct Row {
    metric: String,
    /// Such as `ms` or `per s`.
    pub unit: String,
    columns: Vec<Column>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Column {
    system: String,
    samples: Vec<f64>,
}

impl Report {
    /// A report without samples.
    #[must_use]
    pub fn new(conditions: Conditions) -> Self {
        Self {
            conditions,
            rows: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Adds one sample. Rows and columns appear in the order of their first sample.
    pub fn add(&mut self, system: &str, metric: &str, unit: &str, sample: f64) {
        let at = self
            .rows
            .iter()
            .position(|row| row.metric == metric)
            .unwrap_or_else(|| {
                self.rows.push(Row {
                    metric: metric.to_owned(),
                    unit: unit.to_owned(),
                    columns: Vec::new(),
                });
                self.rows.len() - 1
            });
        let columns = &mut self.rows[at].columns;
        match columns.iter_mut().find(|column| column.system == system) {
            Some(column) => column.samples.push(sample),
            None => columns.push(Column {
                system: system.to_owned(),
                samples: vec![sample],
            }),
        }
    }

    /// None if the metric has no sample.
    #[must_use]
    pub fn row(&self, metric: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.metric == metric)
    }

    /// Adds a fact that a reader of the figures must know, once.
    pub fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Prints the conditions and a table, in which each later system also has its ratio to the
    /// first.
    ///
    /// # Errors
    /// The file `json`, which gets every sample, cannot be written.
    pub fn finish(&self, json: Option<&Path>) -> Result<(), Error> {
        // A closed standard output must not prevent the file.
        let _closed = write!(std::io::stdout(), "{}", self.text());
        json.map_or(Ok(()), |path| self.write(path))
    }

    /// Writes everything as JSON.
    ///
    /// # Errors
    /// The system's error. A retry is safe.
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        let json = serde_json::to_vec(self).map_err(Error::failed("encoding the report"))?;
        std::fs::write(path, json).map_err(Error::file("write", path))
    }

    /// Reads what [`Self::write`] has written.
    ///
    /// # Errors
    /// The file is missing, or is no report.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let json = std::fs::read(path).map_err(Error::file("read", path))?;
        serde_json::from_slice(&json).map_err(Error::failed("decoding the report"))
    }

    fn text(&self) -> String {
        let mut systems = Vec::new();
        for column in self.rows.iter().flat_map(|row| &row.columns) {
            if !systems.contains(&column.system) {
                systems.push(column.system.clone());
            }
        }
        let mut head = vec!["median (min to max)".to_owned(), "unit".to_owned()];
        head.extend(systems.clone());
        head.extend(
            systems
                .iter()
                .skip(1)
                .map(|system| format!("{system} / {}", systems[0])),
        );
        let rows = Vec::from_iter(self.rows.iter().map(|row| row.cells(&systems)));
        let notes = String::from_iter(self.notes.iter().map(|note| format!("Note: {note}\n")));
        format!("{}\n{}{notes}", self.conditions.text(), table(&head, &rows))
    }
}

impl Row {
    /// A system's samples, in the order in which they were taken.
    #[must_use]
    pub fn samples(&self, system: &str) -> &[f64] {
        let column = self.columns.iter().find(|column| column.system == system);
        column.map_or(&[], |column| &column.samples)
    }

    fn cells(&self, systems: &[String]) -> Vec<String> {
        let mut cells = vec![self.metric.clone(), self.unit.clone()];
        cells.extend(systems.iter().map(|system| spread(self.samples(system))));
        let mut medians = systems.iter().map(|system| median(self.samples(system)));
        let base = medians.next().flatten().filter(|median| *median != 0.0);
        cells.extend(medians.map(|own| match own.zip(base) {
            Some((own, base)) => format!("{:.2}", own / base),
            None => "-".to_owned(),
        }));
        cells
    }
}

impl Conditions {
    /// Inspects this machine, the disk of `dir`, and the measured programs.
    ///
    /// # Errors
    /// `dir` cannot be written, or a program cannot be run. A retry is safe.
    pub fn look(dir: &Path, programs: &[&Path], method: Vec<String>) -> Result<Self, Error> {
        Ok(Self {
            machine: Machine::look(dir).map_err(Error::file("time fdatasync in", dir))?,
            versions: programs
                .iter()
                .map(|program| version_of(program))
                .collect::<Result<_, _>>()?,
            method,
        })
    }

    /// Several lines for a terminal.
    #[must_use]
    pub fn text(&self) -> String {
        let machine = &self.machine;
        let mut lines = vec![
            format!(
                "Machine: {} cores ({}) for all members and the clients; Linux {}; data on {}; load average {:.2} at the start",
                machine.cores,
                machine.processor,
                machine.kernel,
                machine.file_system,
                machine.load_average
            ),
            format!(
                "fdatasync of 512 bytes: {} ms on a growing file, {} ms on a preallocated one",
                readable(machine.fdatasync_growing_ms),
                readable(machine.fdatasync_preallocated_ms)
            ),
        ];
        lines.push(format!("Programs: {}", self.versions.join(", ")));
        lines.extend(self.method.iter().cloned());
        if machine.data_in_memory() {
            lines.push("WARNING: the data lies in memory; no write is durable and no write figure counts. Choose a disk with --dir.".to_owned());
        }
        let mut text = lines.join("\n");
        text.push('\n');
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        Report::new(Conditions::look(&std::env::temp_dir(), &[], Vec::new()).expect("a disk"))
    }

    #[test]
    fn ratios_are_of_medians_and_against_the_first_system() {
        let mut report = report();
        for (name, samples) in [("a", [100.0, 300.0, 200.0]), ("b", [500.0, 100.0, 900.0])] {
            for sample in samples {
                report.add(name, "writes", "per s", sample);
            }
        }
        report.add("machine", "echo", "per s", 7.0);
        let text = report.text();
        assert!(text.contains("200 (100 to 300)"), "{text}");
        assert!(text.contains("500 (100 to 900)"), "{text}");
        assert!(text.contains("2.50"), "{text}");
        assert!(text.contains("echo"), "{text}");
    }

    #[test]
    fn json_keeps_every_sample() {
        let mut report = report();
        report.add("a", "writes", "per s", 1.5);
        report.add("a", "writes", "per s", 2.5);
        let dir = tempfile::tempdir().expect("a temp directory");
        let path = dir.path().join("report.json");
        report.write(&path).expect("written");
        let read = Report::read(&path).expect("read back");
        assert_eq!(
            read.row("writes").expect("the row").samples("a"),
            [1.5, 2.5]
        );
    }
}
