//! A section's table, with the winner of each row and the conditions of the run.

use std::time::SystemTime;

use tenure_benches::report::{Conditions, Report, Row};
use tenure_benches::summary::{median, readable, spread};
use testkit::Error;

use crate::sections::{Column, Line, Section, Side};

/// Medians that differ by a smaller factor count as equal.
const CLEAR_LEAD: f64 = 1.1;

/// Fails if a row has no sample, so that a renamed metric cannot vanish from the page.
pub fn markdown(
    section: &Section,
    report: &Report,
    measured_at: SystemTime,
) -> Result<String, Error> {
    let row_of = |line: &Line| {
        let missing = || Error::Refused(format!("there is no sample of {:?}", line.metric));
        report.row(line.metric).ok_or_else(missing)
    };
    let has_peer = section
        .columns
        .iter()
        .any(|column| column.side == Side::Peer);
    let mut head = vec![String::new()];
    head.extend(
        section
            .columns
            .iter()
            .map(|column| column.heading.to_owned()),
    );
    head.extend(has_peer.then(|| "Faster".to_owned()));
    let mut table = vec![head.clone(), vec!["---".to_owned(); head.len()]];
    let mut samples = usize::MAX;
    for line in section.rows {
        let row = row_of(line)?;
        let mut cells = cells(line, row, section.columns);
        cells.extend(winner(row, section.columns));
        table.push(cells);
        samples = samples.min(row.samples(section.columns[0].system).len());
    }
    for line in section.details {
        let mut cells = cells(line, row_of(line)?, section.columns);
        cells.resize(head.len(), String::new());
        table.push(cells);
    }
    let table = String::from_iter(
        table
            .iter()
            .map(|cells| format!("| {} |\n", cells.join(" | "))),
    );
    Ok(format!(
        "{table}\n<sub>At least {samples} samples, {}\nCommand: `cargo xtask bench {} {}`</sub>",
        conditions(&report.conditions, measured_at),
        section.bench,
        section.arguments
    ))
}

fn cells(line: &Line, row: &Row, columns: &[Column]) -> Vec<String> {
    let is_count = row.unit == "count";
    let heading = if is_count {
        line.heading.to_owned()
    } else {
        format!("{} ({})", line.heading, row.unit)
    };
    let figures = columns
        .iter()
        .map(|column| match row.samples(column.system) {
            samples @ [_, ..] if is_count => format!("{:.0}", samples.iter().sum::<f64>()),
            samples => spread(samples),
        });
    std::iter::once(heading).chain(figures).collect()
}

/// Compares the first column with the best peer. A peer that wins is bold. None without samples of
/// both.
fn winner(row: &Row, columns: &[Column]) -> Option<String> {
    let cost = |column: &Column| {
        let median = median(row.samples(column.system))?;
        Some(if row.unit == "per s" {
            median.recip()
        } else {
            median
        })
    };
    let peers = columns.iter().filter(|column| column.side == Side::Peer);
    let (peer, theirs) = peers
        .filter_map(|column| Some((column.heading, cost(column)?)))
        .min_by(|a, b| a.1.total_cmp(&b.1))?;
    let lead = theirs / cost(&columns[0])?;
    Some(if lead >= CLEAR_LEAD {
        format!("{}: {lead:.1}×", columns[0].heading)
    } else if lead.recip() >= CLEAR_LEAD {
        format!("**{peer}: {:.1}×**", lead.recip())
    } else {
        "Neither".to_owned()
    })
}

fn conditions(conditions: &Conditions, measured_at: SystemTime) -> String {
    let machine = &conditions.machine;
    let time = humantime::format_rfc3339_seconds(measured_at).to_string();
    format!(
        "taken on {} with {}.\nMachine: {} cores of {}, Linux {}, {} with {} ms for a sync.",
        &time[.."2000-01-01".len()],
        conditions.versions.join(", "),
        machine.cores,
        machine.processor,
        machine.kernel.split('-').next().unwrap_or_default(),
        machine.file_system,
        readable(machine.fdatasync_growing_ms),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sections::SECTIONS;

    #[test]
    fn the_best_peer_is_named_when_it_wins() {
        let conditions = Conditions::look(&std::env::temp_dir(), &[], Vec::new()).unwrap();
        for (unit, own, expected) in [
            ("ms", 50.0, "Tenure: 2.0×"),
            ("ms", 105.0, "Neither"),
            ("ms", 200.0, "**Valkey Cluster: 2.0×**"),
            ("per s", 200.0, "**Sentinel: 2.0×**"),
        ] {
            let mut report = Report::new(conditions.clone());
            for (system, sample) in [
                ("tenure-tls", own),
                ("sentinel-500", 400.0),
                ("valkey-300", 100.0),
            ] {
                report.add(system, "metric", unit, sample);
            }
            assert_eq!(
                winner(report.row("metric").unwrap(), SECTIONS[0].columns).unwrap(),
                expected
            );
        }
    }
}
