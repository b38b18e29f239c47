//! Git's smart HTTP, and the requests of `tenure copies git-shell`. The bytes pass on to `git` on a
//! node with a copy.

use super::{Caller, files};
use crate::{
    Error, ErrorKind, Gateway, ItemKind,
    gateway::{ON_BEHALF_HEADER, REFS_PATH, SESSION_HEADER},
    git::{Encoding, Exchange, GitService, ProtocolVersion},
    peer::ItemRequest,
    stream::{self, IDLE_MAX},
};
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt;
use hyper::{Method, Request, Response, header::CONTENT_TYPE, http::request::Parts};
use tenure_core::access::ItemRight;
use tenure_core::copies::ItemName;

/// What a Git client asks for.
struct GitRequest {
    name: ItemName,
    service: GitService,
    exchange: Exchange,
    protocol: ProtocolVersion,
}

fn header<'a>(head: &'a Parts, name: &str) -> &'a str {
    head.headers
        .get(name)
        .and_then(|header| header.to_str().ok())
        .unwrap_or_default()
}

impl GitRequest {
    fn parse(path: &str, head: &Parts) -> Result<Self, Error> {
        let (route, exchange) = if head.method == Method::GET {
            let service = head
                .uri
                .query()
                .and_then(|query| query.strip_prefix("service="));
            (
                path.strip_suffix("/info/refs").zip(service),
                Exchange::Advertise,
            )
        } else {
            // No web page can make a browser send this type.
            let has_type = |service| {
                header(head, "content-type") == format!("application/x-{service}-request")
            };
            let exchange = if head.headers.contains_key(SESSION_HEADER) {
                Exchange::Session
            } else if header(head, "content-encoding").ends_with("gzip") {
                Exchange::Request(Encoding::Gzip)
            } else {
                Exchange::Request(Encoding::Identity)
            };
            (
                path.rsplit_once('/')
                    .filter(|(_, service)| has_type(*service)),
                exchange,
            )
        };
        let Some((name, service)) =
            route.and_then(|(name, service)| Some((name, GitService::parse(service)?)))
        else {
            return Err(ErrorKind::Absent.error("this port supports only git clone, fetch and push over smart HTTP. Git LFS is not supported"));
        };
        let protocol = match service {
            GitService::UploadPack => ProtocolVersion::requested_by(header(head, "git-protocol")),
            GitService::ReceivePack => ProtocolVersion::V0,
        };
        Ok(Self {
            name: ItemKind::Git.name(name.trim_end_matches('/'))?,
            service,
            exchange,
            protocol,
        })
    }

    /// What an HTTP server says before git's own answer.
    fn greeting(&self) -> Bytes {
        if self.exchange != Exchange::Advertise || self.protocol == ProtocolVersion::V2 {
            return Bytes::new();
        }
        let line = format!("# service={}\n", self.service.name());
        format!("{:04x}{line}0000", line.len() + 4).into()
    }
}

/// Answers one request. `path` is decoded, and has no leading slash.
pub(super) async fn serve_http(
    gateway: &Gateway,
    caller: &Caller<'_>,
    path: &str,
    request: Request<Body>,
) -> Result<Response<Body>, Error> {
    let (head, body) = request.into_parts();
    if head.method == Method::DELETE {
        // Whoever could remove a repository and push it anew would get around its hook and its log.
        caller.require(ItemRight::Operate).await?;
        return files::delete(gateway, caller, &ItemKind::Git.name(path)?, &head.headers).await;
    }
    if let Some(name) = path.strip_suffix(REFS_PATH) {
        return gateway.read(&ItemKind::Git.name(name)?).await;
    }
    let request = GitRequest::parse(path, &head)?;
    let GitRequest {
        exchange, protocol, ..
    } = request;
    // A storage node answers before it reads. So each one that is tried gets a new pipe, and only
    // the last gets the data.
    let mut last_pipe = None;
    let input = || {
        if exchange == Exchange::Advertise {
            return Body::empty();
        }
        let (pipe, input) = stream::pipe();
        last_pipe = Some(pipe);
        input
    };
    let answer = match request.service {
        GitService::UploadPack => {
            let ask = |at, effort| ItemRequest::UploadPack {
                at,
                effort,
                exchange,
                protocol,
            };
            gateway.ask_fresh(&request.name, ask, input).await?
        }
        GitService::ReceivePack => {
            caller.require(ItemRight::Write).await?;
            let by = caller.name(header(&head, ON_BEHALF_HEADER));
            let ask = |at, effort| ItemRequest::ReceivePack {
                at,
                effort,
                exchange,
                by: by.clone(),
            };
            gateway.ask_fresh_or_any(&request.name, ask, input).await?
        }
    };
    if let Some(pipe) = last_pipe {
        // Only a client that packs, or that waits for a person, has a reason to be silent.
        let is_prompt = request.service == GitService::UploadPack && exchange != Exchange::Session;
        tokio::spawn(pipe.pass_on(
            body,
            if is_prompt {
                super::SILENCE_MAX
            } else {
                IDLE_MAX
            },
        ));
    }
    respond(&request, answer).await
}

/// Some clients stop sending when the response begins. So it begins only when git has something to
/// say.
async fn respond(request: &GitRequest, answer: Response<Body>) -> Result<Response<Body>, Error> {
    let mut answer = answer.into_body().into_data_stream();
    let first = stream::next(&mut answer, IDLE_MAX).await.map_err(|error| {
        error.reword(|_| "git ended without an answer. Either the request does not follow its protocol, or the storage node has failed".to_owned())
    })?;
    let start = futures::stream::iter([Ok(request.greeting()), Ok(first.unwrap_or_default())]);
    let kind = if request.exchange == Exchange::Advertise {
        "advertisement"
    } else {
        "result"
    };
    Response::builder()
        .header(
            CONTENT_TYPE,
            format!("application/x-{}-{kind}", request.service.name()),
        )
        .header("cache-control", "no-cache")
        .body(Body::from_stream(start.chain(answer)))
        .map_err(|source| ErrorKind::Invalid.caused_by(source))
}
