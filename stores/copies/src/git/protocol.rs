//! What `git` expects of a server, over smart HTTP and over SSH (gitprotocol-pack(5), gitprotocol-http(5)).
//!
//! A storage node's `git upload-pack` answers clones and fetches. The gateway itself answers a push.

use super::{
    Mode,
    refs::{Change, Push, Refs, ZERO},
};
use crate::{
    Condition, Error, ErrorKind, Gateway, ItemKind, blocking,
    link::{MESSAGE_BYTES_MAX, Step},
    stream::{self, IDLE_MAX, Reader},
};
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, stream::once};
use hyper::{Method, Request, Response, header::CONTENT_TYPE};
use std::io::{self, Read};
use tenure_core::copies::ItemName;
use tokio::io::AsyncWriteExt;

const CAPABILITIES: &str =
    "report-status delete-refs atomic ofs-delta object-format=sha1 agent=tenure";
const FLUSH: &str = "0000";
const UPLOAD: &str = "git-upload-pack";
const RECEIVE: &str = "git-receive-pack";

fn line(text: &str) -> String {
    format!("{:04x}{text}\n", text.len() + 5)
}

/// The first answer to a push. A repository that does not exist yet has no refs.
async fn advertise(gateway: &Gateway, name: &ItemName) -> Result<String, Error> {
    let refs = match gateway.read(name).await {
        Ok(answer) => Refs::parse(&stream::whole(answer.into_body(), MESSAGE_BYTES_MAX).await?)?,
        Err(why) if why.cause == ErrorKind::Absent => Refs::default(),
        Err(why) => return Err(why),
    };
    let mut all = refs.all.iter().map(|(name, id)| format!("{id} {name}"));
    let first = all
        .next()
        .unwrap_or_else(|| format!("{ZERO} capabilities^{{}}"));
    let first = line(&format!("{first}\0{CAPABILITIES}"));
    Ok(all.fold(first, |text, it| text + &line(&it)) + FLUSH)
}

/// Reads the commands of a push, up to its pack.
fn commands(input: &mut dyn Read) -> Result<Vec<Change>, Error> {
    let invalid = || {
        ErrorKind::Invalid.of(
            "the push has a ref whose name is not UTF-8, has too many refs, or is not one of git",
        )
    };
    let (mut input, mut changes) = (input.take(MESSAGE_BYTES_MAX as u64 / 4), Vec::new());
    loop {
        let mut length = [0; 4];
        input.read_exact(&mut length).map_err(|_| invalid())?;
        let length = str::from_utf8(&length)
            .ok()
            .and_then(|it| u16::from_str_radix(it, 16).ok());
        let mut text = match length {
            Some(0) => return Ok(changes),
            Some(length @ 5..) => vec![0; usize::from(length) - 4],
            Some(_) | None => return Err(invalid()),
        };
        input.read_exact(&mut text).map_err(|_| invalid())?;
        let text = String::from_utf8(text).map_err(|_| invalid())?;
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
    let (changes, input) = blocking(move || Ok((commands(&mut input), input))).await?;
    let changes = match changes {
        Ok(changes) if changes.is_empty() => return Ok(String::new()),
        Ok(changes) => changes,
        // Git shows no text of an HTTP error at this step.
        Err(why) => return Ok(line(&format!("unpack {why}")) + FLUSH),
    };
    let has_pack = changes.iter().any(|it| it.new != ZERO);
    let mut pack = if has_pack {
        input.into_body()
    } else {
        Body::empty()
    }
    .into_data_stream();
    let push = Push {
        changes,
        head: None,
    };
    let written = gateway
        .write(name, &mut pack, Some(&push), Condition::Any)
        .await;
    // Git reads the report only after it has sent its whole pack.
    while let Ok(Some(_)) = stream::next(&mut pack, IDLE_MAX).await {}
    let why = written.err().map(|why| why.to_string().replace('\n', " "));
    let lines = push.changes.iter().map(|it| match &why {
        None => line(&format!("ok {}", it.name)),
        Some(why) => line(&format!("ng {} {why}", it.name)),
    });
    Ok(lines.fold(line("unpack ok"), |text, it| text + &it) + FLUSH)
}

/// The whole request of a fetch, so that a second storage node can get it too.
async fn wants(body: Body, is_gzip: bool) -> Result<Bytes, Error> {
    let (sent, mut wants) = (
        stream::whole(body, MESSAGE_BYTES_MAX / 4).await?,
        Vec::new(),
    );
    if !is_gzip {
        return Ok(sent.into());
    }
    let mut unpacked =
        flate2::read::GzDecoder::new(sent.as_slice()).take(MESSAGE_BYTES_MAX as u64 / 4);
    unpacked
        .read_to_end(&mut wants)
        .map_err(|why| ErrorKind::Invalid.of(why))?;
    Ok(wants.into())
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
    let v2 = header("git-protocol")
        .split(':')
        .any(|it| it == "version=2");
    let route = match head.method == Method::GET {
        true => path
            .strip_suffix("/info/refs")
            .zip(head.uri.query().and_then(|it| it.strip_prefix("service="))),
        false => path
            .rsplit_once('/')
            .filter(|it| header("content-type") == format!("application/x-{}-request", it.1)),
    };
    let Some((name, service @ (UPLOAD | RECEIVE))) = route else {
        return Err(ErrorKind::Absent
            .of("this port serves git's smart HTTP, without LFS: use git clone, fetch or push"));
    };
    let name = ItemKind::Git.name(name.trim_end_matches('/'))?;
    let greeting = line(&format!("# service={service}")) + FLUSH;
    let (kind, answer) = match (head.method == Method::GET, service) {
        (true, RECEIVE) => (
            "advertisement",
            Body::from(greeting + &advertise(gateway, &name).await?),
        ),
        (false, RECEIVE) => ("result", Body::from(receive(gateway, &name, body).await?)),
        (true, _) => {
            let step = |at| Step::UploadPack {
                at,
                mode: Mode::Advertise,
                v2,
            };
            let refs = gateway
                .ask_fresh(&name, step, Body::empty)
                .await?
                .into_body();
            let greeting =
                once(async move { Ok(Bytes::from(if v2 { String::new() } else { greeting })) });
            (
                "advertisement",
                Body::from_stream(greeting.chain(refs.into_data_stream())),
            )
        }
        (false, _) => {
            let wants = wants(body, header("content-encoding").ends_with("gzip")).await?;
            let (wants, step) = (wants, |at| Step::UploadPack {
                at,
                mode: Mode::Request,
                v2,
            });
            (
                "result",
                gateway
                    .ask_fresh(&name, step, || wants.clone().into())
                    .await?
                    .into_body(),
            )
        }
    };
    let answer = Response::builder()
        .header(CONTENT_TYPE, format!("application/x-{service}-{kind}"))
        .header("cache-control", "no-cache")
        .body(answer);
    answer.map_err(|why| ErrorKind::Invalid.of(why))
}

/// Serves one connection of `git` on stdin and stdout, as a forced command of sshd. `command` is what the client has
/// asked sshd to run. `v2` says whether the client speaks version 2 of the protocol.
///
/// # Errors
/// [`ErrorKind::Invalid`] for any command but a fetch or a push. Git itself shows why a push was refused.
pub async fn serve_ssh(gateway: &Gateway, command: &str, v2: bool) -> Result<(), Error> {
    let Some((service @ (UPLOAD | RECEIVE), path)) = command.split_once(' ') else {
        return Err(ErrorKind::Invalid.of(format!(
            "{command:?} is not allowed: this credentials file serves git clone, fetch and push"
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
    let mut last = None;
    let input = || {
        let (pipe, input) = stream::pipe();
        last = Some(pipe);
        input
    };
    let step = |at| Step::UploadPack {
        at,
        mode: Mode::Session,
        v2,
    };
    let mut answer = gateway
        .ask_fresh(&name, step, input)
        .await?
        .into_body()
        .into_data_stream();
    last.into_iter().for_each(send_stdin);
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
