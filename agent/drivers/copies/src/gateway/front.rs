//! The command line as an ordinary client of a storage node, which checks its rights and acts for
//! it.

use super::{Gateway, NEEDED_WITHIN};
use crate::{
    Error, ErrorKind, ItemKind, ProtocolVersion,
    git::{self, GitService},
    peer::Peer,
    random,
    stream::{self, IDLE_MAX},
};
use axum::body::Body;
use futures::{StreamExt, stream::FuturesUnordered};
use hyper::{Method, Response, http::request::Builder};
use std::{io, time::Duration};
use tokio::{io::AsyncWriteExt, time::timeout};

/// Marks a request whose body comes from another program as that writes it: an SSH session, or a
/// pipe into `put`.
pub(crate) const SESSION_HEADER: &str = "tenure-session";
/// Names the person for whom an SSH gateway pushes.
pub(crate) const ON_BEHALF_HEADER: &str = "tenure-on-behalf-of";
/// The path, below a repository, of its refs and their log.
pub(crate) const REFS_PATH: &str = "/info/tenure";
/// How long a storage node may be silent before the next one is tried beside it.
const NEXT_AFTER: Duration = Duration::from_millis(200);
/// How long a storage node may take to find a copy for its caller.
pub(super) const FRONT_WITHIN: Duration = Duration::from_secs(90);

/// A request for this path, which has no leading slash.
pub(super) fn request(method: Method, path: &str) -> Builder {
    let path = percent_encoding::utf8_percent_encode(path, percent_encoding::NON_ALPHANUMERIC);
    Builder::new()
        .method(method)
        .uri(format!("http://storage-node/{path}"))
}

impl Gateway {
    /// Checks that a storage node's port answers, and that its directory is usable.
    pub(crate) async fn probe(&self, peer: &Peer, within: Duration) -> Result<(), Error> {
        let asked = self
            .peer_client
            .send_http(peer, request(Method::OPTIONS, ""), Body::empty());
        timeout(within, asked)
            .await
            .map_err(|_| peer.does_not_answer())?
            .map(drop)
    }

    /// A storage node that has just answered. Those that the servers count as healthy come first,
    /// in random order.
    pub(super) async fn front(&self) -> Result<Peer, Error> {
        let list = self.node_list.lock().clone();
        let mut peers = list.peers;
        let turn = random()? as usize % peers.len().max(1);
        peers.rotate_left(turn);
        peers.sort_by_key(|peer| list.serving.contains(&peer.node));
        let probe =
            |peer: Peer| async move { self.probe(&peer, NEEDED_WITHIN).await.map(|()| peer) };
        let mut pending = FuturesUnordered::new();
        let mut last_error = ErrorKind::Unavailable.error("the service has none");
        loop {
            pending.extend(peers.pop().map(probe));
            match timeout(NEXT_AFTER, pending.next()).await {
                Ok(Some(Err(error))) if error.kind != ErrorKind::Denied => last_error = error,
                Ok(Some(outcome)) => return outcome,
                Ok(None) => {
                    return Err(
                        last_error.reword(|why| format!("no storage node can be used; {why}"))
                    );
                }
                Err(_) => {}
            }
        }
    }

    /// Sends a request to any storage node, and waits for the head of the answer.
    pub(crate) async fn ask_front(
        &self,
        head: Builder,
        body: Body,
    ) -> Result<Response<Body>, Error> {
        let peer = self.front().await?;
        let answer = timeout(FRONT_WITHIN, self.peer_client.send_http(&peer, head, body)).await;
        answer.map_err(|_| peer.does_not_answer())?
    }

    /// The refs of a repository, with their log.
    pub(crate) async fn refs(
        &self,
        name: &tenure_core::copies::ItemName,
    ) -> Result<git::Refs, Error> {
        let answer = self
            .ask_front(
                request(Method::GET, &format!("{name}{REFS_PATH}")),
                Body::empty(),
            )
            .await?;
        git::Refs::parse(
            &stream::read_all(answer.into_body(), crate::peer::MESSAGE_BYTES_MAX).await?,
        )
    }

    /// Serves one connection of `git` on stdin and stdout, as a forced command of sshd. `command`
    /// is what the client has asked sshd to run, and `user` goes into the log of ref changes.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] for any command but a fetch or a push. Git itself shows why a push
    /// was refused.
    pub async fn serve_ssh(
        &self,
        command: &str,
        protocol: ProtocolVersion,
        user: &str,
    ) -> Result<(), Error> {
        let Some((Some(service), path)) = command
            .split_once(' ')
            .map(|(program, path)| (GitService::parse(program), path))
        else {
            return Err(ErrorKind::Invalid.error(format!(
                "the command {command:?} is not allowed. This SSH login is only for git clone, fetch and push"
            )));
        };
        let path = path
            .strip_prefix('\'')
            .and_then(|rest| rest.strip_suffix('\''))
            .unwrap_or(path);
        let path = path.replace(r"'\''", "'").replace(r"'\!'", "!");
        let name = self.name(ItemKind::Git, path.trim_matches('/'))?;
        let head = request(Method::POST, &format!("{name}/{}", service.name()))
            .header(
                "content-type",
                format!("application/x-{}-request", service.name()),
            )
            .header("git-protocol", protocol.parameter())
            .header(SESSION_HEADER, "ssh")
            .header(
                ON_BEHALF_HEADER,
                percent_encoding::utf8_percent_encode(user, percent_encoding::NON_ALPHANUMERIC)
                    .to_string(),
            );
        let (pipe, input) = stream::pipe();
        let mut answer = self
            .ask_front(head, input)
            .await?
            .into_body()
            .into_data_stream();
        send_stdin(pipe);
        let mut output = tokio::io::stdout();
        while let Some(chunk) = stream::next(&mut answer, IDLE_MAX).await? {
            output.write_all(&chunk).await?;
            output.flush().await?;
        }
        Ok(())
    }
}

/// The runtime would wait for one of its own threads, and git may keep stdin open until this
/// process ends.
fn send_stdin(mut pipe: stream::Pipe) {
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        let _inside = runtime.enter();
        let mut stdin = io::BufReader::with_capacity(stream::CHUNK, io::stdin());
        if git::forward(&mut stdin, &mut pipe).is_ok() {
            runtime.block_on(pipe.finish(IDLE_MAX));
        }
    });
}
