//! The client side of `Calls.Exchange`. Opening an HTTP/2 stream for each call costs more than most
//! calls do.
//!
//! After 16 calls to one server, the client opens a single stream for its writes and single reads,
//! so that calls which are ready at the same time share one packet. A call uses the stream only if
//! the stream is open already, and is not full. Every other call is a plain one. So a failed
//! connect still proves that nothing was sent, and a server without the service still answers.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prost::Message;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status};

use crate::net::Channel;
use crate::refusal::{because, status};
use crate::v1::{
    self, admin_client::AdminClient, calls_client::CallsClient, discovery_client::DiscoveryClient,
    refusal::Reason,
};

/// The most unanswered calls on the streams of one connection.
pub const CALLS_MAX: usize = 256;
/// The largest call on a stream, in bytes. A larger one would delay the calls behind it.
pub const CALL_BYTES_MAX: usize = 16 << 10;
/// The largest answer, in bytes. A plan or a history of the largest clusters fits.
pub const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Plain calls before each attempt to open a stream. A program with fewer calls gains nothing from
/// one.
const OPEN_AFTER: u32 = 16;

/// The answer to a call. Dropping it leaves the outcome unknown.
pub type Answer<T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send>>;

/// Makes the frequent calls on one channel. Clones share the stream, which ends with the last
/// clone.
#[derive(Debug, Clone)]
pub struct CallStream {
    channel: Channel,
    runtime: Handle,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
enum State {
    /// Holds the number of plain calls since the last stream.
    Closed(u32),
    Opening,
    Open(Open),
}

#[derive(Debug)]
struct Open {
    calls: mpsc::Sender<v1::Call>,
    next_id: u64,
    /// The unanswered calls. A call stays here even if its caller gives up, because the server
    /// still counts it.
    waiting: BTreeMap<u64, oneshot::Sender<Result<bytes::Bytes, Status>>>,
}

macro_rules! methods {
    ($($path:literal: $client:ident.$method:ident($request:ident) -> $answer:ident;)*) => {
        /// The paths of the methods that a stream carries.
        pub const METHODS: &[&str] = &[$($path),*];

        impl CallStream {$(
            #[doc = concat!("Calls `", $path, "` once. The errors are those of a plain call.")]
            #[must_use]
            pub fn $method(&self, request: v1::$request) -> Answer<v1::$answer> {
                self.send($path, &request).unwrap_or_else(|| {
                    let client = $client::new(self.channel.clone());
                    let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
                    Box::pin(async move { client.$method(request).await.map(Response::into_inner) })
                })
            }
        )*}
    };
}

methods! {
    "/tenure.v1.Admin/Execute": AdminClient.execute(ExecuteRequest) -> ExecuteResponse;
    "/tenure.v1.Discovery/GetInstance": DiscoveryClient.get_instance(GetInstanceRequest) -> GetInstanceResponse;
    "/tenure.v1.Discovery/Resolve": DiscoveryClient.resolve(ResolveRequest) -> ResolveResponse;
}

/// A status without a refusal: the call may have taken effect.
fn unknown(why: &str) -> Status {
    Status::unavailable(format!(
        "the connection broke during the request, because {why}"
    ))
}

impl CallStream {
    /// Opens no stream yet. Call it within the runtime of the channel.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        Self {
            channel,
            runtime: Handle::current(),
            state: Arc::new(Mutex::new(State::Closed(0))),
        }
    }

    /// Whether calls use the stream now.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(*self.state.lock(), State::Open(_))
    }

    /// Sends a call on the stream. None if nothing was sent: the call must be a plain one.
    fn send<T: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Option<Answer<T>> {
        // The call must also fit its id and method name. So the request may take only half of the
        // limit.
        if request.encoded_len() > CALL_BYTES_MAX / 2 {
            return None;
        }
        let mut state = self.state.lock();
        let open = match &mut *state {
            State::Open(open) if open.waiting.len() < CALLS_MAX => open,
            State::Open(_) | State::Opening => return None,
            State::Closed(plain) => {
                *plain += 1;
                if *plain >= OPEN_AFTER {
                    *state = State::Opening;
                    self.runtime
                        .spawn(run(self.channel.clone(), Arc::downgrade(&self.state)));
                }
                return None;
            }
        };
        open.next_id += 1;
        let call = v1::Call {
            id: open.next_id,
            method: method.to_owned(),
            request: request.encode_to_vec().into(),
        };
        open.calls.try_send(call).ok()?;
        let (answer, answered) = oneshot::channel();
        open.waiting.insert(open.next_id, answer);
        let state = self.state.clone();
        Some(Box::pin(async move {
            let _keeps_the_stream = state;
            let body = answered
                .await
                .map_err(|_| unknown("the answer was dropped"))??;
            T::decode(body).map_err(|error| Status::internal(error.to_string()))
        }))
    }
}

/// Runs one stream, and then fails its unanswered calls.
async fn run(channel: Channel, state: Weak<Mutex<State>>) {
    let failure = match exchange(channel, &state).await {
        Ok(()) => {
            let why = "this server is shutting down, and did not run the request";
            status(Code::Unavailable, because(Reason::ShuttingDown, why))
        }
        // A refusal of the stream says nothing about its calls. Callers would mistake it for
        // "nothing happened".
        Err(broken) => unknown(broken.message()),
    };
    let Some(state) = state.upgrade() else { return };
    let before = std::mem::replace(&mut *state.lock(), State::Closed(0));
    if let State::Open(open) = before {
        for answer in open.waiting.into_values() {
            // The caller may have gone away.
            let _gone = answer.send(Err(failure.clone()));
        }
    }
}

/// Delivers answers. Succeeds if the server says that it has started none of the unanswered calls.
async fn exchange(channel: Channel, state: &Weak<Mutex<State>>) -> Result<(), Status> {
    let used = || {
        state
            .upgrade()
            .ok_or_else(|| Status::cancelled("no client uses the stream any more"))
    };
    let (calls, queued) = mpsc::channel(CALLS_MAX);
    let mut client = CallsClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
    let mut answers = client
        .exchange(ReceiverStream::new(queued))
        .await?
        .into_inner();
    *used()?.lock() = State::Open(Open {
        calls,
        next_id: 0,
        waiting: BTreeMap::new(),
    });
    while let Some(answer) = answers.message().await? {
        if answer.last {
            return Ok(());
        }
        if let State::Open(open) = &mut *used()?.lock()
            && let Some(caller) = open.waiting.remove(&answer.id)
        {
            let _gone = caller.send(match answer.code {
                0 => Ok(answer.body),
                code => Err(Status::with_details(
                    code.into(),
                    answer.message,
                    answer.body,
                )),
            });
        }
    }
    Err(Status::unavailable("the server closed the stream"))
}
