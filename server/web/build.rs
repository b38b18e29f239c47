//! Turns each page of the runbook into HTML, so that the program can serve it. A code in an alert
//! or in the web UI then has a link that fits this version, and needs no other site.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};
use std::{env, error::Error, fmt::Write as _, fs, path::Path};

const RUNBOOK: &str = "../../docs/runbook";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={RUNBOOK}");
    let mut files = fs::read_dir(RUNBOOK)?
        .map(|entry| Ok(entry?.path()))
        .collect::<std::io::Result<Vec<_>>>()?;
    files.sort();
    let mut table = String::new();
    for file in files {
        if let Some(name) = file
            .file_name()
            .and_then(|name| name.to_str()?.strip_suffix(".md"))
        {
            writeln!(
                table,
                "({name:?}, {:?}),",
                render(&fs::read_to_string(&file)?)
            )?;
        }
    }
    let out = Path::new(&env::var("OUT_DIR")?).join("runbook.rs");
    Ok(fs::write(out, format!("&[{table}]"))?)
}

/// The rest of the book is not served, so a link to it becomes its text and a footnote with its
/// path.
fn render(markdown: &str) -> String {
    let mut cited = Vec::new();
    let mut footnote = None;
    let parser = Parser::new_ext(markdown, Options::ENABLE_TABLES);
    let events = parser.into_offset_iter().filter_map(|(mut event, range)| {
        if let Event::Start(Tag::Heading { id, .. }) = &mut event {
            *id = Some(anchor(&markdown[range]).into());
        }
        if let Event::Start(Tag::Link { dest_url, .. }) = &event
            && let Some(path) = dest_url.strip_prefix("../")
        {
            footnote = Some(cite(&mut cited, path));
            return None;
        }
        let is_end = event == Event::End(TagEnd::Link);
        Some(
            footnote
                .take_if(|_| is_end)
                .map_or(event, |mark| Event::InlineHtml(mark.into())),
        )
    });
    let mut page = String::new();
    html::push_html(&mut page, events);
    page + &footnotes(&cited)
}

/// Adds a path to those that a page cites, and returns the mark of its footnote.
fn cite(cited: &mut Vec<String>, path: &str) -> String {
    let known = cited.iter().position(|known| known == path);
    let number = 1 + known.unwrap_or(cited.len());
    if known.is_none() {
        cited.push(path.to_owned());
    }
    format!("<sup><a href=\"#manual-{number}\">[{number}]</a></sup>")
}

fn footnotes(cited: &[String]) -> String {
    if cited.is_empty() {
        return String::new();
    }
    let item = |(number, path): (usize, &String)| {
        format!("<li id=\"manual-{number}\"><code>{path}</code></li>")
    };
    let items = String::from_iter((1..).zip(cited).map(item));
    format!(
        "<h2>In the manual</h2><p>The package installs these pages in \
         <code>/usr/share/doc/tenure/docs</code>.</p><ol>{items}</ol>"
    )
}

/// The name by which the pages link to a heading, as GitHub and mdBook derive it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
    String::from_iter(text.chars().filter(is_kept)).replace(' ', "-")
}
