//! An open stream to another server. All calls share it, each under its own number.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tenure_proto::net::Channel;
use tenure_proto::raft as pb;
use tenure_proto::raft::link_request::Body as Ask;
use tenure_proto::raft::link_response::Body as Answer;
use tenure_proto::raft::raft_client::RaftClient;
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;

use super::error::LinkError;

/// Where the answers to a call go.
enum Waiting {
    Once(oneshot::Sender<Answer>),
    Appends(mpsc::UnboundedSender<Answer>),
}

/// An open stream to another server.
pub(super) struct Connection {
    outgoing: mpsc::Sender<pb::LinkRequest>,
    /// None once the stream has ended.
    calls: Mutex<Option<HashMap<u64, Waiting>>>,
    next: AtomicU64,
    client: RaftClient<Channel>,
    level: u32,
}

impl Connection {
    /// Takes over an open stream: `outgoing` sends the requests, `answers` brings the answers.
    /// `level` is the highest feature level that the other server supports.
    pub(super) fn new(
        outgoing: mpsc::Sender<pb::LinkRequest>,
        answers: Streaming<pb::LinkResponse>,
        client: RaftClient<Channel>,
        level: u32,
    ) -> Arc<Connection> {
        let connection = Arc::new(Connection {
            outgoing,
            calls: Mutex::new(Some(HashMap::new())),
            next: AtomicU64::new(1),
            client,
            level,
        });
        tokio::spawn(receive(Arc::downgrade(&connection), answers));
        connection
    }

    /// A client for calls beside the stream.
    pub(super) fn client(&self) -> RaftClient<Channel> {
        self.client.clone()
    }

    /// The highest feature level that the other server supports.
    pub(super) fn level(&self) -> u32 {
        self.level
    }

    pub(super) fn is_closed(&self) -> bool {
        self.calls.lock().is_none()
    }

    fn register(self: &Arc<Self>, waiting: Waiting) -> Result<Call, LinkError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        match self.calls.lock().as_mut() {
            Some(calls) => calls.insert(number, waiting),
            None => return Err(LinkError::broken()),
        };
        Ok(Call {
            connection: self.clone(),
            number,
        })
    }

    /// Sends one request and waits for the answer.
    pub(super) async fn call(self: &Arc<Self>, body: Ask) -> Result<Answer, LinkError> {
        let (sender, answer) = oneshot::channel();
        let call = self.register(Waiting::Once(sender))?;
        call.send(body).await?;
        answer.await.map_err(|_| LinkError::broken())
    }

    /// Opens an ordered, pipelined stream of appends.
    pub(super) fn appends(self: &Arc<Self>) -> Result<Appends, LinkError> {
        let (sender, answers) = mpsc::unbounded_channel();
        let call = self.register(Waiting::Appends(sender))?;
        Ok(Appends { call, answers })
    }

    fn deliver(&self, response: pb::LinkResponse) {
        let Some(body) = response.body else {
            return;
        };
        let mut calls = self.calls.lock();
        let Some(calls) = calls.as_mut() else {
            return;
        };
        match calls.get(&response.call) {
            Some(Waiting::Appends(sender)) => {
                // The receiver may have been dropped.
                let _gone = sender.send(body);
            }
            Some(Waiting::Once(_)) => {
                if let Some(Waiting::Once(sender)) = calls.remove(&response.call) {
                    let _gone = sender.send(body);
                }
            }
            None => {}
        }
    }
}

/// Delivers answers until the stream ends, then fails all open calls.
///
/// Holds only a weak reference to the connection. When the connection is no longer used, its sender
/// is dropped and the stream ends.
async fn receive(connection: Weak<Connection>, mut stream: Streaming<pb::LinkResponse>) {
    while let Ok(Some(response)) = stream.message().await {
        match connection.upgrade() {
            Some(connection) => connection.deliver(response),
            None => return,
        }
    }
    if let Some(connection) = connection.upgrade() {
        connection.calls.lock().take();
    }
}

/// A call that receives answers until it is dropped.
struct Call {
    connection: Arc<Connection>,
    number: u64,
}

impl Call {
    fn request(&self, body: Ask) -> pb::LinkRequest {
        pb::LinkRequest {
            identity: None,
            call: self.number,
            body: Some(body),
        }
    }

    async fn send(&self, body: Ask) -> Result<(), LinkError> {
        let sent = self.connection.outgoing.send(self.request(body)).await;
        sent.map_err(|_| LinkError::broken())
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(calls) = self.connection.calls.lock().as_mut() {
            calls.remove(&self.number);
        }
    }
}

/// An ordered, pipelined stream of appends to one server.
pub(super) struct Appends {
    call: Call,
    answers: mpsc::UnboundedReceiver<Answer>,
}

impl Appends {
    pub(super) async fn send(&self, append: pb::AppendRequest) -> Result<(), LinkError> {
        self.call.send(Ask::Append(append)).await
    }

    /// The next answer, in the order of the appends.
    pub(super) async fn answer(&mut self) -> Result<pb::AppendResponse, LinkError> {
        match self.answers.recv().await {
            Some(Answer::Append(answer)) => Ok(answer),
            Some(other) => Err(LinkError::unexpected(&other)),
            None => Err(LinkError::broken()),
        }
    }
}

impl Drop for Appends {
    fn drop(&mut self) {
        let close = self.call.request(Ask::Close(true));
        // The other server keeps an entry for each stream until it is closed. So wait for room in a
        // full queue.
        let outgoing = &self.call.connection.outgoing;
        if let Err(mpsc::error::TrySendError::Full(close)) = outgoing.try_send(close)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let outgoing = outgoing.clone();
            runtime.spawn(async move {
                let _broken = outgoing.send(close).await;
            });
        }
    }
}
