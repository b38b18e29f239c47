//! What `git` expects of a server, over smart HTTP and over SSH (gitprotocol-pack(5), gitprotocol-http(5)).
//!
//! A storage node's `git upload-pack` answers clones and fetches. The gateway itself answers a push.

use super::{
    UploadPackMode,
    refs::{Change, Push, Refs, ZERO},
};
use crate::{
    Condition, Error, ErrorKind, Gateway, ItemKind, blocking,
    peer::{ItemRequest, MESSAGE_BYTES_MAX},
    stream::{self, IDLE_MAX, Reader},
};
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, stream::once};
use hyper::{Method, Request, Response, header::CONTENT_TYPE};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use tenure_core::copies::ItemName;
use tokio::io::AsyncWriteExt;

const CAPABILITIES: &str =
    "report-status delete-refs atomic ofs-delta object-format=sha1 agent=tenure";
const FLUSH: &str = "0000";
const UPLOAD: &str = "git-upload-pack";
const RECEIVE: &str = "git-receive-pack";

/// The version of git's wire protocol. Storage nodes send it to each other as "is it version 2".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "bool", into = "bool")]
pub enum ProtocolVersion {
    /// The original protocol.
    V0,
    /// Version 2, see gitprotocol-v2(5).
    V2,
}

impl ProtocolVersion {
    /// The version that a client asks for in the variable `GIT_PROTOCOL`, or in the header `Git-Protocol`.
    #[must_use]
    pub fn requested_by(parameters: &str) -> Self {
        Self::from(parameters.split(':').any(|it| it == "version=2"))
    }
}

impl From<bool> for ProtocolVersion {
    fn from(is_v2: bool) -> Self {
        if is_v2 { Self::V2 } else { Self::V0 }
    }
}

impl From<ProtocolVersion> for bool {
    fn from(version: ProtocolVersion) -> Self {
        version == ProtocolVersion::V2
    }
}

fn pkt_line(text: &str) -> String {
    format!("{:04x}{text}\n", text.len() + 5)
}

/// The first answer to a push. A repository that does not exist yet has no refs.
async fn advertise(gateway: &Gateway, name: &ItemName) -> Result<String, Error> {
    let refs = match gateway.read(name).await {
        Ok(answer) => Refs::parse(&stream::read_all(answer.into_body(), MESSAGE_BYTES_MAX).await?)?,
        Err(why) if why.kind == ErrorKind::Absent => Refs::default(),
        Err(why) => return Err(why),
    };
    let mut all = refs.all.iter().map(|(name, id)| format!("{id} {name}"));
    let first = all
        .next()
        .unwrap_or_else(|| format!("{ZERO} capabilities^{{}}"));
    let first = pkt_line(&format!("{first}\0{CAPABILITIES}"));
    let others: String = all.map(|it| pkt_line(&it)).collect();
    Ok(format!("{first}{others}{FLUSH}"))
}

/// Reads the commands of a push, up to its pack.
fn read_commands(input: &mut dyn Read) -> Result<Vec<Change>, Error> {
    let invalid = || {
        ErrorKind::Invalid.error(
            "the push cannot be read. It has too many refs, has a ref name that is not UTF-8, or does not follow the Git protocol",
        )
    };
    let mut input = input.take(MESSAGE_BYTES_MAX as u64 / 4);
    let mut changes = Vec::new();
    loop {
        let mut length = [0; 4];
        input
            .read_exact(&mut length)
            .map_err(|source| invalid().with_source(source))?;
        let length = str::from_utf8(&length)
            .ok()
            .and_then(|it| u16::from_str_radix(it, 16).ok());
        let mut text = match length {
            Some(0) => return Ok(changes),
            Some(length @ 5..) => vec![0; usize::from(length) - 4],
            Some(_) | None => return Err(invalid()),
        };
        input
            .read_exact(&mut text)
            .map_err(|source| invalid().with_source(source))?;
        let text = String::from_utf8(text).map_err(|source| invalid().with_source(source))?;
        let command = text.split(['\0', '\n']).next().unwrap_or_default();
        match Vec::from_iter(command.split(' '))[..] {
            // The storage nodes check for themselves that the history is complete.
            ["shallow", _] => {}
            [old, new, name] if name.len() <= 4_096 => changes.push(Change {
                name: name.to_owned(),
                old: old.to_owned(),
                new: new.to_owned(),
            }),
            _ => return Err(invalid()),
        }
    }
}

/// Carries out a push, and returns the report for git.
async fn receive(gateway: &Gateway, name: &ItemName, input: Body) -> Result<String, Error> {
    let mut input = Reader::new(input);
    let (changes, input) = blocking(move || Ok((read_commands(&mut input), input))).await?;
    let changes = match changes {
        Ok(changes) if changes.is_empty() => return Ok(String::new()),
        Ok(changes) => changes,
        // Git shows no text of an HTTP error at this step.
        Err(why) => return Ok(pkt_line(&format!("unpack {why}")) + FLUSH),
    };
    let has_pack = changes.iter().any(|it| it.new != ZERO);
    let pack = if has_pack {
        input.into_body()
    } else {
        Body::empty()
    };
    let mut pack = pack.into_data_stream();
    let push = Push {
        changes,
        head: None,
    };
    let written = gateway
        .write(name, &mut pack, Some(&push), Condition::Any)
        .await;
    // Git reads the report only after it has sent its whole pack.
    while let Ok(Some(_)) = stream::next(&mut pack, IDLE_MAX).await {}
    let failure = written
        .err()
        .map(|error| error.to_string().replace('\n', " "));
    let mut report = pkt_line("unpack ok");
    for change in &push.changes {
        report += &match &failure {
            None => pkt_line(&format!("ok {}", change.name)),
            Some(why) => pkt_line(&format!("ng {} {why}", change.name)),
        };
    }
    Ok(report + FLUSH)
}

/// The whole request of a fetch, so that a second storage node can get it too.
async fn read_wants(body: Body, content_encoding: &str) -> Result<Bytes, Error> {
    let sent = stream::read_all(body, MESSAGE_BYTES_MAX / 4).await?;
    if !content_encoding.ends_with("gzip") {
        return Ok(sent.into());
    }
    let mut wants = Vec::new();
    flate2::read::GzDecoder::new(sent.as_slice())
        .take(MESSAGE_BYTES_MAX as u64 / 4)
        .read_to_end(&mut wants)
        .map_err(|source| {
            ErrorKind::Invalid
                .caused_by(source)
                .reword(|why| format!("the request is not valid gzip: {why}"))
        })?;
    Ok(wants.into())
}

/// Has a storage node with a fresh copy run `git upload-pack`, and returns its output.
async fn upload_pack(
    gateway: &Gateway,
    name: &ItemName,
    mode: UploadPackMode,
    protocol: ProtocolVersion,
    input: impl FnMut() -> Body,
) -> Result<Body, Error> {
    let request = |at| ItemRequest::UploadPack { at, mode, protocol };
    Ok(gateway.ask_fresh(name, request, input).await?.into_body())
}

/// The first answer over HTTP, which lists the refs.
async fn advertise_over_http(
    gateway: &Gateway,
    name: &ItemName,
    service: &str,
    protocol: ProtocolVersion,
) -> Result<Body, Error> {
    let greeting = pkt_line(&format!("# service={service}")) + FLUSH;
    if service == RECEIVE {
        let refs = advertise(gateway, name).await?;
        return Ok(Body::from(format!("{greeting}{refs}")));
    }
    let refs = upload_pack(
        gateway,
        name,
        UploadPackMode::Advertise,
        protocol,
        Body::empty,
    )
    .await?;
    let greeting = match protocol {
        ProtocolVersion::V0 => Bytes::from(greeting),
        ProtocolVersion::V2 => Bytes::new(),
    };
    let greeting = once(async move { Ok(greeting) });
    Ok(Body::from_stream(greeting.chain(refs.into_data_stream())))
}

/// Answers one request of smart HTTP. `path` is decoded, and has no leading slash.
pub(crate) async fn serve_http(
    gateway: &Gateway,
    path: &str,
    request: Request<Body>,
) -> Result<Response<Body>, Error> {
    let (head, body) = request.into_parts();
    let header = |name: &str| {
        head.headers
            .get(name)
            .and_then(|it| it.to_str().ok())
            .unwrap_or_default()
    };
    let protocol = ProtocolVersion::requested_by(header("git-protocol"));
    let is_advertisement = head.method == Method::GET;
    let route = if is_advertisement {
        let service = head.uri.query().and_then(|it| it.strip_prefix("service="));
        path.strip_suffix("/info/refs").zip(service)
    } else {
        let content_type = header("content-type");
        path.rsplit_once('/')
            .filter(|(_, service)| content_type == format!("application/x-{service}-request"))
    };
    let Some((name, service @ (UPLOAD | RECEIVE))) = route else {
        return Err(ErrorKind::Absent.error("this port supports only git clone, fetch and push over smart HTTP. Git LFS is not supported"));
    };
    let name = ItemKind::Git.name(name.trim_end_matches('/'))?;
    let answer = if is_advertisement {
        advertise_over_http(gateway, &name, service, protocol).await?
    } else if service == RECEIVE {
        Body::from(receive(gateway, &name, body).await?)
    } else {
        let wants = read_wants(body, header("content-encoding")).await?;
        upload_pack(gateway, &name, UploadPackMode::Request, protocol, || {
            wants.clone().into()
        })
        .await?
    };
    let kind = if is_advertisement {
        "advertisement"
    } else {
        "result"
    };
    Response::builder()
        .header(CONTENT_TYPE, format!("application/x-{service}-{kind}"))
        .header("cache-control", "no-cache")
        .body(answer)
        .map_err(|source| ErrorKind::Invalid.caused_by(source))
}

/// Serves one connection of `git` on stdin and stdout, as a forced command of sshd. `command` is what the client has
/// asked sshd to run.
///
/// # Errors
/// [`ErrorKind::Invalid`] for any command but a fetch or a push. Git itself shows why a push was refused.
pub async fn serve_ssh(
    gateway: &Gateway,
    command: &str,
    protocol: ProtocolVersion,
) -> Result<(), Error> {
    let Some((service @ (UPLOAD | RECEIVE), path)) = command.split_once(' ') else {
        return Err(ErrorKind::Invalid.error(format!(
            "the command {command:?} is not allowed. This SSH login is only for git clone, fetch and push"
        )));
    };
    let path = path
        .strip_prefix('\'')
        .and_then(|it| it.strip_suffix('\''))
        .unwrap_or(path);
    let path = path.replace(r"'\''", "'").replace(r"'\!'", "!");
    let name = gateway.name(ItemKind::Git, path.trim_matches('/'))?;
    let mut output = tokio::io::stdout();
    if service == RECEIVE {
        output
            .write_all(advertise(gateway, &name).await?.as_bytes())
            .await?;
        output.flush().await?;
        let (pipe, input) = stream::pipe();
        send_stdin(pipe);
        output
            .write_all(receive(gateway, &name, input).await?.as_bytes())
            .await?;
        return Ok(output.flush().await?);
    }
    // Git says nothing before the first answer. So each storage node that is tried can get a new pipe.
    let mut last_pipe = None;
    let input = || {
        let (pipe, input) = stream::pipe();
        last_pipe = Some(pipe);
        input
    };
    let answer = upload_pack(gateway, &name, UploadPackMode::Session, protocol, input).await?;
    let mut answer = answer.into_data_stream();
    if let Some(pipe) = last_pipe {
        send_stdin(pipe);
    }
    while let Some(chunk) = stream::next(&mut answer, IDLE_MAX).await? {
        output.write_all(&chunk).await?;
        output.flush().await?;
    }
    Ok(())
}

/// The runtime would wait for one of its own threads, and git may keep stdin open until this process ends.
fn send_stdin(mut pipe: stream::Pipe) {
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        let _inside = runtime.enter();
        let mut stdin = io::BufReader::with_capacity(stream::CHUNK, io::stdin());
        if super::forward(&mut stdin, &mut pipe).is_ok() {
            runtime.block_on(pipe.finish(IDLE_MAX));
        }
    });
}
