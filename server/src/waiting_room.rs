//! The waiting room: what answers at a machine's API port while it has no cluster.
//!
//! A question is `GET /status` with a sealed header. A server answers that request too, without the
//! header, so one question tells a waiting machine from one that has a cluster.

use hyper::{Request, Response, StatusCode, body::Incoming, server::conn::http1};
use hyper::{header::HeaderMap, service::service_fn};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tenure_core::values::{Endpoint, NodeName, ServiceName};
pub use tenure_identity::FoundingKey;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

const HEADER: &str = "tenure-founding";
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const CONNECTIONS_MAX: usize = 256;

/// What a waiting machine says of itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Applicant {
    /// The name of its node.
    pub name: NodeName,
    /// The services of the databases that it will adopt.
    pub services: Vec<ServiceName>,
    /// Whether every other machine has answered it that it has no cluster. It takes no join token
    /// before that, so the secret opens nothing once the cluster exists.
    pub has_heard_all: bool,
}

#[derive(Serialize, Deserialize)]
enum Message {
    /// With `to`, one machine cannot answer for two addresses. With `nonce`, an old answer is
    /// worthless.
    Question {
        nonce: u64,
        to: usize,
        token: Option<String>,
    },
    Answer {
        nonce: u64,
        applicant: Applicant,
    },
}

/// What a machine's API port says.
pub enum Reply {
    /// It has no cluster.
    Waits(Applicant),
    /// A server answers there.
    HasCluster,
    /// It waits with another secret, or for another cluster.
    Differs,
    /// Nothing answers, for this reason.
    Silent(String),
}

/// What this machine says, and the join token that it has got.
#[derive(Clone)]
pub struct Seat {
    /// The answer to each question.
    pub applicant: Applicant,
    /// None until the founder has sent it.
    pub token: Option<String>,
}

/// An open waiting room.
pub struct Room {
    /// Its owner changes the answer here, and waits for the token.
    pub seat: watch::Sender<Seat>,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

#[derive(Clone)]
struct Door {
    key: Arc<FoundingKey>,
    own: usize,
    seat: watch::Sender<Seat>,
}

impl Room {
    /// Answers for the machine with the place `own` in the list.
    ///
    /// # Errors
    /// The port cannot be opened.
    pub async fn open(
        listen: SocketAddr,
        key: Arc<FoundingKey>,
        own: usize,
        applicant: Applicant,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let token = None;
        let seat = watch::Sender::new(Seat { applicant, token });
        let (stop, stopped) = oneshot::channel();
        let door = Door {
            key,
            own,
            seat: seat.clone(),
        };
        let serving = tokio::spawn(door.serve(listener, stopped));
        Ok(Self {
            seat,
            stop,
            serving,
        })
    }

    /// Sends the answers that are due, and frees the port for the server.
    pub async fn close(self) {
        drop(self.stop);
        let _ended = self.serving.await;
    }
}

impl Door {
    async fn serve(self, listener: TcpListener, mut stopped: oneshot::Receiver<()>) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                _ = &mut stopped => break,
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    match accepted {
                        Ok((stream, _)) => drop(connections.spawn(self.clone().talk(stream))),
                        Err(_) => sleep(ANSWER_WITHIN / 30).await,
                    }
                }
            }
        }
        drop(listener);
        connections.join_all().await;
    }

    async fn talk(self, stream: TcpStream) {
        let respond = service_fn(|request: Request<Incoming>| {
            let answer = self.answer(request.headers());
            let response = Response::builder()
                .status(StatusCode::SERVICE_UNAVAILABLE)
                .header(HEADER, answer.unwrap_or_default())
                .body("This machine waits for its cluster to be founded.\n".to_owned());
            std::future::ready(response)
        });
        let mut http = http1::Builder::new();
        let served = http
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), respond);
        let _caller_asks_again = timeout(ANSWER_WITHIN, served).await;
    }

    fn answer(&self, headers: &HeaderMap) -> Option<String> {
        let Message::Question { nonce, to, token } = open(&self.key, headers)? else {
            return None;
        };
        let applicant = self.seat.borrow().applicant.clone();
        if to != self.own || (token.is_some() && !applicant.has_heard_all) {
            return None;
        }
        if token.is_some() {
            self.seat.send_modify(|seat| seat.token = token);
        }
        seal(&self.key, &Message::Answer { nonce, applicant }).ok()
    }
}

/// Asks the machine with the place `to` in the list, and gives it the `token`.
pub async fn ask(key: &FoundingKey, to: usize, at: &Endpoint, token: Option<String>) -> Reply {
    let asking = async {
        let nonce = getrandom::u64().map_err(io::Error::other)?;
        let question = seal(key, &Message::Question { nonce, to, token })?;
        let request = Request::get("/status")
            .header("host", at.as_str())
            .header(HEADER, question);
        let request = request.body(Default::default()).map_err(io::Error::other)?;
        let stream = TcpStream::connect(at.as_str()).await?;
        let head = tenure_proto::net::request(stream, request).await;
        let headers = head.map_err(io::Error::other)?.headers;
        io::Result::Ok(match open(key, &headers) {
            Some(Message::Answer {
                nonce: answered,
                applicant,
            }) if answered == nonce => Reply::Waits(applicant),
            Some(_) | None if headers.contains_key(HEADER) => Reply::Differs,
            Some(_) | None => Reply::HasCluster,
        })
    };
    match timeout(ANSWER_WITHIN, asking).await {
        Ok(reply) => reply.unwrap_or_else(|why| Reply::Silent(why.to_string())),
        Err(_) => Reply::Silent("no answer".to_owned()),
    }
}

fn seal(key: &FoundingKey, message: &Message) -> io::Result<String> {
    key.seal(serde_json::to_vec(message)?)
}

fn open(key: &FoundingKey, headers: &HeaderMap) -> Option<Message> {
    serde_json::from_slice(&key.open(headers.get(HEADER)?.as_bytes())?).ok()
}
