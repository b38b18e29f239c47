//! The answering end of `Calls.Exchange`.
//!
//! Each call becomes a request to the same routes that serve plain calls, with the stream's caller and
//! headers. So no check of a plain call can be missing here.

use std::pin::pin;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, Full};
use tenure_proto::calls::{CALL_BYTES_MAX, METHODS};
use tenure_proto::v1::{self, calls_server::CallsServer};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::codegen::{Service as _, http};
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status, Streaming};

use super::refusal;
use crate::consensus::Consensus;
use crate::pass::Pass;

/// Bytes before each gRPC message: a flag and the length.
const PREFIX: usize = 5;

/// An answer keeps its call's place until the connection takes it. That bounds the queue of answers.
type Queued = (Result<v1::CallAnswer, Status>, Option<OwnedSemaphorePermit>);

#[derive(Clone)]
pub(super) struct Service {
    consensus: Consensus,
    routes: Routes,
}

/// The service that passes calls to `routes`.
pub(super) fn service(consensus: Consensus, routes: Routes) -> CallsServer<Service> {
    let routes = routes.prepare();
    CallsServer::new(Service { consensus, routes }).max_decoding_message_size(CALL_BYTES_MAX)
}

#[tonic::async_trait]
impl v1::calls_server::Calls for Service {
    type ExchangeStream = BoxStream<'static, Result<v1::CallAnswer, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<v1::Call>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let pass =
            Pass::of(&request).ok_or_else(|| refusal::invalid("a stream needs a connection"))?;
        let (metadata, extensions, calls) = request.into_parts();
        let mut head = http::Request::new(());
        *head.method_mut() = http::Method::POST;
        *head.version_mut() = http::Version::HTTP_2;
        *head.headers_mut() = metadata.into_headers();
        *head.extensions_mut() = extensions;
        let (answers, queued) = mpsc::unbounded_channel();
        // A task runs the calls. Otherwise a caller that reads no answers would keep places of proposals for ever.
        tokio::spawn(self.clone().serve(head, calls, pass.calls(), answers));
        let answers = UnboundedReceiverStream::new(queued).map(|(answer, _place)| answer);
        Ok(Response::new(answers.boxed()))
    }
}

impl Service {
    /// Takes calls until the caller or this server stops. Then finishes the calls that have begun.
    async fn serve(
        self,
        head: http::Request<()>,
        calls: Streaming<v1::Call>,
        places: Arc<Semaphore>,
        answers: mpsc::UnboundedSender<Queued>,
    ) {
        let placed = stream::unfold((calls, places), |(mut calls, places)| async move {
            let call = calls.next().await?;
            let place = places.clone().acquire_owned().await.ok();
            Some(((call, place), (calls, places)))
        });
        let mut placed = pin!(placed.take_until(self.consensus.closed()));
        let mut gone = pin!(answers.closed());
        let mut running = FuturesUnordered::new();
        let mut end = None;
        while end.is_none() || !running.is_empty() {
            tokio::select! {
                biased;
                // The last branch notices a caller that has gone away.
                Some(answer) = running.next() => drop(answers.send(answer)),
                next = placed.next(), if end.is_none() => match next {
                    Some((Ok(call), place)) => running.push(self.answer(&head, call, place)),
                    Some((Err(status), _)) => end = Some(Err(status)),
                    None => end = Some(Ok(v1::CallAnswer { last: true, ..Default::default() })),
                },
                () = &mut gone => return,
            }
        }
        let _gone = end.map(|end| answers.send((end, None)).is_ok());
    }

    async fn answer(
        &self,
        head: &http::Request<()>,
        call: v1::Call,
        place: Option<OwnedSemaphorePermit>,
    ) -> Queued {
        let mut answer = v1::CallAnswer {
            id: call.id,
            ..v1::CallAnswer::default()
        };
        match self.pass_on(head, call).await {
            Ok(body) => answer.body = body,
            Err(status) => {
                answer.code = status.code().into();
                answer.message = status.message().to_owned();
                answer.body = Bytes::copy_from_slice(status.details());
            }
        }
        (Ok(answer), place)
    }

    /// Makes a plain call within this process. Returns the encoded response.
    async fn pass_on(&self, head: &http::Request<()>, call: v1::Call) -> Result<Bytes, Status> {
        let Some(path) = METHODS.iter().find(|path| **path == call.method) else {
            return Err(refusal::invalid(format!(
                "method: must be one of {}",
                METHODS.join(", ")
            )));
        };
        let mut body = BytesMut::with_capacity(PREFIX + call.request.len());
        body.put_u8(0);
        body.put_u32(u32::try_from(call.request.len()).unwrap_or(u32::MAX));
        body.put(call.request);
        let mut request = head.clone().map(|()| Full::new(body.freeze()));
        *request.uri_mut() = http::Uri::from_static(path);
        let Ok(response) = self.routes.clone().call(request).await;
        check(response.headers())?;
        let body = response.into_body().collect().await?;
        body.trailers().map_or(Ok(()), check)?;
        let body = body.to_bytes();
        if body.len() < PREFIX {
            return Err(Status::internal("the call has no response"));
        }
        Ok(body.slice(PREFIX..))
    }
}

/// Fails if headers or trailers carry a failure.
fn check(headers: &http::HeaderMap) -> Result<(), Status> {
    let failure = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok);
    failure.map_or(Ok(()), Err)
}
