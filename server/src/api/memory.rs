//! Limits the memory that the open calls of one caller hold. Without a limit, any key could end a
//! server by opening calls and never finishing their messages, or never reading the answers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::{middleware::Next, response::Response};
use bytes::Bytes;
use futures::StreamExt;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tenure_core::access::Principal;
use tokio::sync::Semaphore;
use tonic::Status;

use super::{REQUEST_BYTES_MAX, refusal};
use crate::caller::Caller;

const CALLER_BYTES_MAX: usize = 512 << 20;
/// What an open call costs beside the buffer for its longest message.
const CALL_BYTES: usize = 8 << 10;

/// Lists that one caller is sent at the same time. Each keeps its records in memory until they are
/// sent.
pub(super) const LISTS_AT_ONCE: usize = 64;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Payer {
    Identity(Principal),
    Anonymous(IpAddr),
}

/// The accounts of the callers that have open calls.
#[derive(Default)]
pub(super) struct HeldMemory(Mutex<BTreeMap<Payer, Weak<Account>>>);

impl HeldMemory {
    /// The authorizer must have seen the caller, or anybody could use up another's account.
    fn account_of(self: &Arc<Self>, caller: &Caller) -> Arc<Account> {
        let payer = match caller.presented().filter(|_| caller.name().is_some()) {
            Some(who) => Payer::Identity(who.principal.clone()),
            None => Payer::Anonymous(caller.address()),
        };
        let mut all = self.0.lock();
        if let Some(account) = all.get(&payer).and_then(Weak::upgrade) {
            return account;
        }
        let account = Arc::new(Account {
            all: self.clone(),
            payer: payer.clone(),
            bytes: AtomicUsize::new(0),
            lists: Arc::new(Semaphore::new(LISTS_AT_ONCE)),
        });
        all.insert(payer, Arc::downgrade(&account));
        account
    }
}

/// What one caller holds. In a secure cluster, each gRPC request has its caller's account among its
/// extensions.
pub(super) struct Account {
    all: Arc<HeldMemory>,
    payer: Payer,
    bytes: AtomicUsize,
    /// With one limit for all callers, a reader could keep everybody else from listing.
    pub(super) lists: Arc<Semaphore>,
}

impl Account {
    /// The same bytes, which count against this account until the connection has taken them.
    pub(super) fn hold(self: &Arc<Self>, bytes: Bytes) -> Result<Bytes, Status> {
        let charge = Charge::new(self.clone());
        charge.raise_to(bytes.len())?;
        Ok(Bytes::from_owner(Unsent {
            bytes,
            _charge: charge,
        }))
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        // A new call may have opened the next account already.
        if all
            .get(&self.payer)
            .is_some_and(|account| account.strong_count() == 0)
        {
            all.remove(&self.payer);
        }
    }
}

/// Bytes that count against an account until this is dropped.
struct Charge {
    account: Arc<Account>,
    bytes: AtomicUsize,
}

impl Charge {
    fn new(account: Arc<Account>) -> Self {
        Self {
            account,
            bytes: AtomicUsize::new(0),
        }
    }

    fn raise_to(&self, bytes: usize) -> Result<(), Status> {
        let more = bytes.saturating_sub(self.bytes.fetch_max(bytes, Relaxed));
        if more > 0 && self.account.bytes.fetch_add(more, Relaxed) + more > CALLER_BYTES_MAX {
            return Err(refusal::overloaded(
                "this caller has too many open calls; finish some, and try again",
            ));
        }
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.bytes.fetch_sub(*self.bytes.get_mut(), Relaxed);
    }
}

struct Unsent {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The middleware for all routes. It charges the answers of plain HTTP, whose handlers authorize
/// the caller themselves.
pub(super) async fn charge_http(
    State(all): State<Arc<HeldMemory>>,
    request: Request,
    next: Next,
) -> Response {
    let caller: Caller = request.extensions().get().cloned().unwrap_or_default();
    let response = next.run(request).await;
    if caller.remote.is_none()
        || super::content_type::has_type(response.headers(), "application/grpc")
    {
        return response;
    }
    let charge = Arc::new(Charge::new(all.account_of(&caller)));
    response.map(|body| Body::new(Charged { body, charge }))
}

/// The middleware for the gRPC routes. It must run after the authorizer. A call is charged until
/// both its request and its response are dropped.
pub(super) async fn charge(
    State(all): State<Arc<HeldMemory>>,
    mut request: Request,
    next: Next,
) -> Response {
    let caller: Caller = request.extensions().get().cloned().unwrap_or_default();
    let account = all.account_of(&caller);
    request.extensions_mut().insert(account.clone());
    let charge = Arc::new(Charge::new(account));
    if let Err(status) = charge.raise_to(CALL_BYTES) {
        return status.into_http();
    }
    let (of_request, mut framing) = (charge.clone(), Framing::default());
    let counted = move |data: Result<Bytes, axum::Error>| {
        let data = data.map_err(axum::Error::into_inner)?;
        of_request.raise_to(CALL_BYTES + framing.longest_in(&data).min(REQUEST_BYTES_MAX))?;
        Ok::<_, axum::BoxError>(data)
    };
    let request = request.map(|body| Body::from_stream(body.into_data_stream().map(counted)));
    next.run(request)
        .await
        .map(|body| Body::new(Charged { body, charge }))
}

/// Follows the messages in a gRPC stream, each of which begins with a flag and four bytes of
/// length.
#[derive(Default)]
struct Framing {
    header: Vec<u8>,
    /// The bytes of the present message that have not arrived yet.
    missing: usize,
}

impl Framing {
    /// The greatest length that is announced in the next bytes of the stream.
    fn longest_in(&mut self, mut data: &[u8]) -> usize {
        let mut longest = 0;
        while let Some((byte, rest)) = data.get(self.missing..).and_then(<[u8]>::split_first) {
            (self.missing, data) = (0, rest);
            self.header.push(*byte);
            if let [_, a, b, c, d] = self.header[..] {
                self.header.clear();
                self.missing = u32::from_be_bytes([a, b, c, d]) as usize;
                longest = longest.max(self.missing);
            }
        }
        self.missing -= data.len();
        longest
    }
}

/// A response that is cut off if its caller leaves too much unread.
struct Charged {
    body: Body,
    charge: Arc<Charge>,
}

impl HttpBody for Charged {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context)?);
        Poll::Ready(frame.map(|frame| {
            match frame.into_data() {
                Ok(data) => self
                    .charge
                    .account
                    .hold(data)
                    .map(Frame::data)
                    .map_err(axum::Error::new),
                Err(trailers) => Ok(trailers),
            }
        }))
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_counts_until_it_is_sent() {
        let (all, mebibyte) = (Arc::<HeldMemory>::default(), Bytes::from(vec![0; 1 << 20]));
        let answer = async || {
            let charge = Arc::new(Charge::new(all.account_of(&Caller::default())));
            let body = Body::new(Charged {
                body: mebibyte.clone().into(),
                charge,
            });
            body.into_data_stream().next().await.unwrap()
        };
        let mut unsent = Vec::new();
        for _ in 0..CALLER_BYTES_MAX >> 20 {
            unsent.push(answer().await.unwrap());
        }
        assert!(answer().await.is_err());
        unsent.pop();
        assert!(answer().await.is_ok());
        unsent.clear();
        assert!(all.0.lock().is_empty());
    }

    #[test]
    fn a_length_is_found_however_the_stream_is_cut() {
        let stream = [[0, 0, 0, 0, 5], [255; 5], [0; 5], [0, 0, 1, 0, 0]].concat();
        for size in 1..=stream.len() {
            let mut framing = Framing::default();
            assert_eq!(
                stream
                    .chunks(size)
                    .map(|chunk| framing.longest_in(chunk))
                    .max(),
                Some(1 << 16)
            );
        }
    }
}
