//! Limits the memory that the open calls of one caller hold. Without a limit, any key could end a server by opening calls
//! and never finishing their messages.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::{middleware::Next, response::Response};
use bytes::Bytes;
use futures::StreamExt;
use hyper::body::Frame;
use parking_lot::Mutex;
use tenure_core::access::Principal;
use tonic::Status;

use super::{REQUEST_BYTES_MAX, refusal};
use crate::caller::Caller;

const CALLER_BYTES_MAX: usize = 512 << 20;
/// What an open call costs beside the buffer for its longest message.
const CALL_BYTES: usize = 8 << 10;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Payer {
    Identity(Principal),
    Anonymous(IpAddr),
}

/// The bytes that each caller holds.
#[derive(Default)]
pub(super) struct HeldMemory(Mutex<BTreeMap<Payer, usize>>);

/// The bytes of one call. They are given back when both its request and its response are dropped.
struct Charge {
    all: Arc<HeldMemory>,
    payer: Payer,
    bytes: AtomicUsize,
}

impl Charge {
    fn raise_to(&self, bytes: usize) -> Result<(), Status> {
        let more = bytes.saturating_sub(self.bytes.fetch_max(bytes, Relaxed));
        if more == 0 {
            return Ok(());
        }
        let mut all = self.all.0.lock();
        let held = all.entry(self.payer.clone()).or_default();
        *held += more;
        if *held > CALLER_BYTES_MAX {
            return Err(refusal::overloaded(
                "this caller has too many open calls; finish some, and try again",
            ));
        }
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        let left = all
            .remove(&self.payer)
            .unwrap_or(0)
            .saturating_sub(*self.bytes.get_mut());
        if left > 0 {
            all.insert(self.payer.clone(), left);
        }
    }
}

/// The middleware for the gRPC routes. It must run after the authorizer, which finds out whether the caller is known.
pub(super) async fn charge(
    State(all): State<Arc<HeldMemory>>,
    request: Request,
    next: Next,
) -> Response {
    let caller: Caller = request.extensions().get().cloned().unwrap_or_default();
    let payer = match caller.presented().filter(|_| caller.name().is_some()) {
        Some(who) => Payer::Identity(who.principal.clone()),
        None => Payer::Anonymous(caller.address()),
    };
    let charge = Arc::new(Charge {
        all,
        payer,
        bytes: AtomicUsize::new(0),
    });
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
    next.run(request).await.map(|body| {
        Body::new(Charged {
            body,
            _charge: charge,
        })
    })
}

/// Follows the messages in a gRPC stream, each of which begins with a flag and four bytes of length.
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

struct Charged {
    body: Body,
    _charge: Arc<Charge>,
}

impl HttpBody for Charged {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_is_found_however_the_stream_is_cut() {
        let stream = [[0, 0, 0, 0, 5], [255; 5], [0; 5], [0, 0, 1, 0, 0]].concat();
        for size in 1..=stream.len() {
            let mut framing = Framing::default();
            assert_eq!(
                stream.chunks(size).map(|it| framing.longest_in(it)).max(),
                Some(1 << 16)
            );
        }
    }
}
