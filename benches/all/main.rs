//! Runs the other benchmarks, and writes their figures into the performance page and its charts.
//!
//! The page's prose is written by hand, and has no figure. Each section replaces what stands
//! between `<!-- measured: NAME -->` and `<!-- end -->`.

mod chart;
mod sections;
mod table;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::Parser;
use tenure_benches::report::Report;
use testkit::Error;
use testkit::tools::in_repository;

use sections::{SECTIONS, Section};

const PAGE: &str = "docs/concepts/performance.md";

/// Measure the release build, and rewrite the performance page. This needs root, and an otherwise
/// idle machine.
#[derive(Parser)]
struct Options {
    /// Measure only these sections of the page
    #[arg(value_parser = SECTIONS.map(|section| section.name))]
    sections: Vec<String>,
    /// The program to measure
    #[arg(long, env = "TENURE_PROGRAM", default_value = "target/release/tenure")]
    tenure: PathBuf,
    /// Measure nothing, and use the samples that the latest run has left in target/bench
    #[arg(long)]
    reuse: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let is_wanted = |section: &&Section| {
        options.sections.is_empty() || options.sections.iter().any(|name| name == section.name)
    };
    let mut code = ExitCode::SUCCESS;
    for section in SECTIONS.iter().filter(is_wanted) {
        if let Err(error) = update(section, &options) {
            let _closed = writeln!(
                std::io::stderr(),
                "the section {} keeps its old figures: {error}",
                section.name
            );
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn update(section: &Section, options: &Options) -> Result<(), Error> {
    let directory = in_repository("target/bench");
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let samples = directory.join(format!("{}.json", section.name));
    if !options.reuse {
        measure(section, &options.tenure, &samples)?;
    }
    let report = Report::read(&samples)?;
    let measured_at = samples.metadata().and_then(|metadata| metadata.modified());
    let measured_at = measured_at.map_err(Error::file("date", &samples))?;
    let mut text = table::markdown(section, &report, measured_at)?;
    if let Some(title) = section.chart {
        let name = format!("images/{}-figures.svg", section.name);
        let file = in_repository("docs").join(&name);
        std::fs::write(&file, chart::svg(title, section, &report))
            .map_err(Error::file("write", &file))?;
        text = format!("![{title}](../{name})\n\n{text}");
    }
    let file = in_repository(PAGE);
    let page = std::fs::read_to_string(&file).map_err(Error::file("read", &file))?;
    let page = with_block(&page, section.name, &text)
        .ok_or_else(|| Error::Refused(format!("{PAGE} has no place for it")))?;
    std::fs::write(&file, page).map_err(Error::file("write", &file))
}

fn measure(section: &Section, tenure: &Path, samples: &Path) -> Result<(), Error> {
    let own = std::env::current_exe().map_err(Error::failed("finding this program"))?;
    let tenure = tenure.canonicalize().map_err(Error::file("find", tenure))?;
    let program = own.with_file_name(section.bench.replace("etcd", "versus-etcd"));
    let mut command = Command::new(&program);
    command
        .args(section.arguments.split(' '))
        .arg("--tenure")
        .arg(tenure)
        .arg("--json")
        .arg(samples);
    let status = command.status().map_err(Error::file("run", &program))?;
    status
        .success()
        .then_some(())
        .ok_or_else(|| Error::failed("the benchmark")(status))
}

/// None if the page lacks the section's marks.
fn with_block(page: &str, name: &str, text: &str) -> Option<String> {
    let (begin, end) = (format!("<!-- measured: {name} -->"), "<!-- end -->");
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(end)?;
    Some(format!("{before}{begin}\n{text}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_a_place_for_each_section() {
        let page = std::fs::read_to_string(in_repository(PAGE)).unwrap();
        assert_eq!(page.matches("<!-- measured: ").count(), SECTIONS.len());
        for section in SECTIONS {
            assert!(
                with_block(&page, section.name, "").is_some(),
                "{}",
                section.name
            );
        }
    }
}
