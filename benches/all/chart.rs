//! A section's chart: a bar for each median, and a line from the least sample to the greatest.

use tenure_benches::report::{Report, Row};
use tenure_benches::summary::{median, range, readable};

use crate::sections::{Column, Section, Side};

/// Where the bars begin, and how far the greatest sample of a row reaches, in pixels.
const LEFT: f64 = 380.0;
const LONGEST: f64 = 370.0;
/// The chart brings its own background. Without one, a dark page would swallow the text.
const STYLE: &str = "text{font:13px sans-serif;fill:#1f2328}.card{fill:#fff;stroke:#8c959f}line{stroke:#1f2328}\
    .head{font-weight:bold}.note{font-size:12px}.peer{fill:#8c959f}.own{fill:#2f81f7}\
    @media(prefers-color-scheme:dark){text{fill:#e6edf3}line{stroke:#e6edf3}.card{fill:#161b22}}";

pub fn svg(title: &str, section: &Section, report: &Report) -> String {
    let (mut parts, mut y) = (vec![text(16.0, 26, "head", title)], 32);
    for (line, row) in section
        .rows
        .iter()
        .filter_map(|line| Some((line, report.row(line.metric)?)))
    {
        let samples = section
            .columns
            .iter()
            .flat_map(|column| row.samples(column.system));
        let scale = LONGEST / samples.copied().fold(f64::MIN_POSITIVE, f64::max);
        y += 10;
        parts.push(text(16.0, y + 20, "head", line.heading));
        for column in section.columns {
            y += 20;
            parts.push(text(210.0, y, "name", column.heading));
            parts.extend(bar(y, column, row, scale));
        }
    }
    let cores = report.conditions.machine.cores;
    let note = format!(
        "Bars are medians, and lines span all samples. Each group has its own scale. All processes share {cores} cores."
    );
    parts.push(text(16.0, y + 32, "note", &note));
    let (height, parts) = (y + 48, parts.join("\n"));
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='880' height='{height}' viewBox='0 0 880 {height}' role='img'>\n\
         <title>{title}</title>\n<style>{STYLE}</style>\n\
         <rect class='card' width='880' height='{height}' rx='8'/>\n{parts}\n</svg>\n"
    )
}

/// None if the system has no sample.
fn bar(y: u32, column: &Column, row: &Row, scale: f64) -> Option<String> {
    let samples = row.samples(column.system);
    let (median, (least, greatest)) = median(samples).zip(range(samples))?;
    let class = if column.side == Side::Tenure {
        "own"
    } else {
        "peer"
    };
    let (width, from, to) = (
        median * scale,
        LEFT + least * scale,
        LEFT + greatest * scale,
    );
    let (top, middle) = (y - 11, y - 4);
    Some(format!(
        "<rect class='{class}' x='{LEFT}' y='{top}' width='{width:.1}' height='14'/>\
         <line x1='{from:.1}' x2='{to:.1}' y1='{middle}' y2='{middle}'/>{}",
        text(
            to + 8.0,
            y,
            "name",
            &format!("{} {}", readable(median), row.unit)
        ),
    ))
}

fn text(x: f64, y: u32, class: &str, words: &str) -> String {
    format!("<text class='{class}' x='{x:.0}' y='{y}'>{words}</text>")
}
