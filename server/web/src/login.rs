//! The answer to a browser that a secure server did not admit. It says how to get in, and holds no
//! data of the cluster.

use crate::files;
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, header},
    response::Response,
};

const PAGE: &str = include_str!("../ui/login.html");
/// The server would refuse a second request for the style, so the page contains it.
const STYLE: &str = include_str!("../ui/style.css");
/// The page runs no script, and loads nothing.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Whether a browser opens a view. Some HTTP libraries accept HTML by default, so `/v1` never gets
/// this page.
pub(super) fn is_wanted(request: &Request) -> bool {
    let accepted = request.headers().get(header::ACCEPT);
    let accepted = accepted.and_then(|accepted| accepted.to_str().ok());
    request.method() == Method::GET
        && files::is_view(request.uri().path())
        && accepted.is_some_and(|accepted| accepted.contains("text/html"))
}

/// Replaces the JSON of a refusal with the page. The status stays.
pub(super) fn page(refusal: Response, why: &str, for_now: bool) -> Response {
    let title = match for_now {
        true => "This server cannot verify your credentials right now",
        false => "You need credentials to see this page",
    };
    // The reason may quote a certificate, and anybody can make one. So the reason goes in last, and
    // without markup.
    let why = why.replace('&', "&amp;").replace('<', "&lt;");
    let text = PAGE.replace("{title}", title).replace("/*style*/", STYLE);
    let mut page = refusal.map(|_| Body::from(text.replace("{why}", &why)));
    let headers = page.headers_mut();
    let kind = HeaderValue::from_static("text/html; charset=utf-8");
    headers.insert(header::CONTENT_TYPE, kind);
    let policy = HeaderValue::from_static(POLICY);
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    page
}

#[cfg(test)]
mod tests {
    use crate::HttpHandler;
    use axum::{
        body::{Body, to_bytes},
        http::Request,
    };
    use futures::FutureExt;
    use tenure_client::Options;
    use tenure_server::Web;

    #[test]
    fn a_refused_browser_gets_the_way_in_and_a_program_gets_json() {
        let front = HttpHandler::of_person(Vec::new(), Options::default(), String::new()).unwrap();
        let refusal = |path: &str, accept: &str| {
            let request = Request::get(path).header("accept", accept);
            let request = request.body(Body::empty()).unwrap();
            let (head, body) = front.refuse(&request, "<b>why", false).into_parts();
            assert_eq!(head.status.as_u16(), 403);
            let body = to_bytes(body, usize::MAX).now_or_never().unwrap().unwrap();
            let kind = head.headers["content-type"].to_str().unwrap().to_owned();
            (kind, String::from_utf8(body.to_vec()).unwrap())
        };
        let (kind, text) = refusal("/service/redis-server", "text/html,*/*;q=0.8");
        assert_eq!(kind, "text/html; charset=utf-8");
        assert!(text.contains("tenure ui") && text.contains("&lt;b>why"));
        assert_eq!(refusal("/", "*/*").0, "application/json");
        assert_eq!(refusal("/v1/status", "text/html").0, "application/json");
    }
}
