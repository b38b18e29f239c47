//! The chart of a run: for each fault, how long each system took to acknowledge a write again.

use tenure_benches::summary::{median, quantile, readable};

use crate::metric::Metric;
use crate::options::Fault;
use crate::report::Report;

/// The faults that move the primary, with their headings.
const FAULTS: [(Fault, &str); 4] = [
    (Fault::Kill, "The primary is killed"),
    (Fault::Stop, "The primary freezes"),
    (Fault::Cut, "Its node is cut off"),
    (Fault::Switchover, "An operator moves it"),
];
/// The length of the longest bar, in pixels.
const LONGEST: f64 = 330.0;
/// The chart brings its own background. Without one, a dark page would swallow the text.
const STYLE: &str = "text{font:13px sans-serif;fill:#1f2328}.card{fill:#fff;stroke:#8c959f}\
    .head{font-weight:bold}.note{font-size:12px}.peer{fill:#8c959f}.own{fill:#2f81f7}\
    @media(prefers-color-scheme:dark){text{fill:#e6edf3}.card{fill:#161b22}}";
/// Only the release profile aborts on a panic. No profile of a bench has debug assertions to tell them apart.
const BUILD: &str = if cfg!(panic = "abort") {
    "Release build"
} else {
    "Unoptimised build"
};

/// Draws the medians as bars on one linear scale. Returns an SVG document.
pub fn draw(report: &Report) -> String {
    let systems = report.systems();
    let served = |system: &str, fault| report.samples(system, fault, Metric::Served);
    let medians = FAULTS.iter().flat_map(|&(fault, _)| {
        let of = move |system: &String| median(served(system, fault));
        systems.iter().filter_map(of)
    });
    let scale = LONGEST / medians.fold(1.0, f64::max);
    let title = "From the fault to the next acknowledged write: the median, and the slowest round";
    let mut parts = vec![text(16, 26, "head", title)];
    let mut y = 32;
    for (fault, heading) in FAULTS {
        // Each round adds a sample here, also one that timed out. Without it, the chart would hide such rounds.
        let tried = |system: &str| report.samples(system, fault, Metric::Unfinished).len();
        if systems.iter().all(|system| tried(system) == 0) {
            continue;
        }
        y += 10;
        parts.push(text(16, y + 20, "head", heading));
        for system in &systems {
            y += 20;
            parts.push(bar(y, system, served(system, fault), tried(system), scale));
        }
    }
    let cores = report.machine().cores;
    let load = report.machine().load_average;
    let note = format!(
        "{BUILD}. All processes share {cores} cores; load average {load:.1} at the start. \
         A number in a name is that system's timeout in ms."
    );
    parts.push(text(16, y + 32, "note", &note));
    let (height, parts) = (y + 48, parts.join("\n"));
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='880' height='{height}' viewBox='0 0 880 {height}' role='img'>\n\
         <title>{title}</title>\n<style>{STYLE}</style>\n\
         <rect class='card' width='880' height='{height}' rx='8'/>\n{parts}\n</svg>\n"
    )
}

/// One system's name, bar and figures.
fn bar(y: u32, system: &str, samples: &[f64], tried: usize, scale: f64) -> String {
    let middle = median(samples);
    let width = middle.unwrap_or(0.0) * scale;
    let [middle, most] = [middle, quantile(samples, 1.0)].map(|ms| ms.map_or("-".into(), readable));
    let (done, top) = (samples.len(), y - 11);
    let own = system.starts_with("tenure");
    let class = if own { "own" } else { "peer" };
    format!(
        "{}<rect class='{class}' x='290' y='{top}' width='{width:.1}' height='13'/>\
         <text x='{:.0}' y='{y}'>{middle} ms ({most}; {done} of {tried} rounds)</text>",
        text(190, y, "name", system),
        width + 298.0,
    )
}

fn text(x: u32, y: u32, class: &str, words: &str) -> String {
    format!("<text class='{class}' x='{x}' y='{y}'>{words}</text>")
}
