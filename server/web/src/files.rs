//! The files of the web UI. They are part of the program, and need no build step.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use tenure_core::health::RunbookCode;

macro_rules! embedded {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../ui/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = embedded![
    "actions.js",
    "app.js",
    "icon.svg",
    "index.html",
    "live.js",
    "parts.js",
    "style.css",
    "vendor/preact.js",
    "views/change.js",
    "views/copies.js",
    "views/grid.js",
    "views/history.js",
    "views/nodes.js",
    "views/now.js",
    "views/replication.js",
    "views/servers.js",
    "views/service.js",
    "words.js",
];

/// The HTML of each page of the runbook, by its name. `build.rs` makes it.
const RUNBOOK: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/runbook.rs"));

/// What a mistyped address within the runbook shows.
const NO_SUCH_PAGE: &str =
    "<h1>There is no such page</h1><p><a href=\"/runbook/README\">See all codes.</a></p>";

/// The page at `/runbook/CODE` or `/runbook/PAGE`, or the style sheet of these pages. They hold
/// nothing about the cluster, so a link from a pager works without a login.
pub(super) fn runbook(path: &str) -> Option<Response> {
    let name = path.strip_prefix("/runbook/")?;
    if name == "style.css" {
        return find("/page/style.css");
    }
    // The pages link to each other by the names of their files.
    let name = match name.trim_end_matches(".md") {
        "" => "README",
        name => name,
    };
    let code = RunbookCode::ALL.iter().find(|code| code.as_str() == name);
    let wanted = code.map_or(name, |code| code.page());
    // Anybody can make up an unknown name, so it must not get into the HTML.
    let (status, name, body) = match RUNBOOK.iter().find(|(page, _)| *page == wanted) {
        Some((_, body)) => (StatusCode::OK, name, *body),
        None => (StatusCode::NOT_FOUND, "No such page", NO_SUCH_PAGE),
    };
    let page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{name} · Tenure</title><link rel=\"stylesheet\" href=\"/runbook/style.css\"><main class=\"runbook\">{body}</main>"
    );
    Some((status, [(CONTENT_TYPE, "text/html; charset=utf-8")], page).into_response())
}

/// The first part of each view's path.
const VIEWS: [&str; 7] = [
    "", "service", "change", "nodes", "servers", "copies", "history",
];

/// Whether a path is the address of a view.
pub(super) fn is_view(path: &str) -> bool {
    path.split('/')
        .nth(1)
        .is_some_and(|segment| VIEWS.contains(&segment))
}

/// The file at a path. The path of every view returns `index.html`.
///
/// So does a mistyped address, with the status 404. A browser sends no access key when it opens an
/// address, so the guard of `tenure ui` would blame the key.
pub(super) fn find(path: &str) -> Option<Response> {
    let (status, name) = match path.split('/').nth(1)? {
        "page" => (StatusCode::OK, path.strip_prefix("/page/")?),
        "v1" => return None,
        "runbook" if path != "/runbook" => return None,
        _ if is_view(path) => (StatusCode::OK, "index.html"),
        _ => (StatusCode::NOT_FOUND, "index.html"),
    };
    let (_, text) = FILES.iter().find(|(known, _)| *known == name)?;
    let kind = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some((status, [(CONTENT_TYPE, kind)], *text).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_leads_to_a_page() {
        for code in RunbookCode::ALL {
            let page = runbook(&format!("/runbook/{code}")).unwrap();
            assert_eq!(page.status(), StatusCode::OK, "{code}");
        }
    }

    #[test]
    fn a_mistyped_address_gets_a_page_unless_it_is_one_of_the_api() {
        let status = |path| Some(find(path).or_else(|| runbook(path))?.status().as_u16());
        for path in ["/node/db-1", "/runbook", "/runbook/no-such-code"] {
            assert_eq!(status(path), Some(404), "{path}");
        }
        for path in ["/", "/nodes/db-1", "/runbook/", "/runbook/style.css"] {
            assert_eq!(status(path), Some(200), "{path}");
        }
        for path in ["/v1", "/v1/nothing", "/page/live"] {
            assert_eq!(status(path), None, "{path}");
        }
    }

    /// Without the id of its heading, a link to a section would lead to the top of the page.
    #[test]
    fn every_link_within_the_runbook_leads_to_its_section() {
        for (name, body) in RUNBOOK {
            for rest in body.split("href=\"").skip(1) {
                let (target, _) = rest.split_once('"').unwrap();
                let Some((page, section)) = target.split_once('#') else {
                    continue;
                };
                let page = page.strip_suffix(".md").unwrap_or(name);
                let (_, linked) = RUNBOOK.iter().find(|(known, _)| *known == page).unwrap();
                let id = format!("id=\"{section}\"");
                assert!(linked.contains(&id), "{name} links to {target}");
            }
        }
    }
}
