//! The server side of `Calls.Exchange`.
//!
//! Each call passes the authorizer and the counter, and goes to the handler of the plain call.

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{StreamExt, stream};
use prost::Message;
use tenure_proto::calls::METHODS;
use tenure_proto::v1::{self, admin_server::Admin, discovery_server::Discovery};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};
use tracing::Instrument;

use super::{admin, authorizer::Authorizer, discovery, memory::Account, metrics, refusal};
use crate::caller::Caller;
use crate::consensus::Consensus;
use crate::permit::Permit;
use crate::spans;

/// A queued answer, with its call's slot. The slot is freed when the connection takes the answer.
/// That bounds the queue of answers.
type Queued = (Result<v1::CallAnswer, Status>, Option<OwnedSemaphorePermit>);

#[derive(Clone)]
pub(super) struct Service {
    pub(super) consensus: Consensus,
    pub(super) authorizer: Authorizer,
    pub(super) admin: Arc<admin::Service>,
    pub(super) discovery: Arc<discovery::Service>,
}

#[tonic::async_trait]
impl v1::calls_server::Calls for Service {
    type ExchangeStream = BoxStream<'static, Result<v1::CallAnswer, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<v1::Call>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let permit =
            Permit::of(&request).ok_or_else(|| refusal::invalid("a stream needs a connection"))?;
        let account = request.extensions().get().cloned();
        let (caller, calls) = (Caller::of(&request), request.into_inner());
        let (answers, queued) = mpsc::unbounded_channel();
        // A caller that reads no answers would hold proposal slots for ever. So a separate task
        // runs the calls.
        tokio::spawn(
            self.clone()
                .serve(caller, account, calls, permit.calls(), answers),
        );
        let answers = UnboundedReceiverStream::new(queued).map(|(answer, _place)| answer);
        Ok(Response::new(answers.boxed()))
    }
}

impl Service {
    /// Takes calls until the caller or this server stops. Then finishes the calls that have begun.
    async fn serve(
        self,
        caller: Caller,
        account: Option<Arc<Account>>,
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
                    Some((Ok(call), place)) => running.push(self.answer(&caller, account.as_ref(), call, place)),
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
        caller: &Caller,
        account: Option<&Arc<Account>>,
        call: v1::Call,
        place: Option<OwnedSemaphorePermit>,
    ) -> Queued {
        let mut answer = v1::CallAnswer {
            id: call.id,
            ..v1::CallAnswer::default()
        };
        match self.pass_on(caller, call).await {
            Ok(body) => answer.body = body,
            Err(status) => {
                answer.code = status.code().into();
                answer.message = status.message().to_owned();
                answer.body = Bytes::copy_from_slice(status.details());
            }
        }
        if let Some(account) = account {
            match account.hold(answer.body) {
                Ok(body) => answer.body = body,
                // The call may have taken effect, so this must not look like a refusal.
                Err(why) => return (Err(Status::unavailable(why.message())), place),
            }
        }
        (Ok(answer), place)
    }

    /// Makes a plain call within this process. Returns the encoded response.
    async fn pass_on(&self, caller: &Caller, call: v1::Call) -> Result<Bytes, Status> {
        let (admin, discovery) = (&self.admin, &self.discovery);
        match call.method.as_str() {
            "/tenure.v1.Admin/Execute" => {
                self.call(caller, call, |request| admin.execute(request))
                    .await
            }
            "/tenure.v1.Discovery/GetInstance" => {
                self.call(caller, call, |request| discovery.get_instance(request))
                    .await
            }
            "/tenure.v1.Discovery/Resolve" => {
                self.call(caller, call, |request| discovery.resolve(request))
                    .await
            }
            _ => Err(refusal::invalid(format!(
                "method: must be one of {}",
                METHODS.join(", ")
            ))),
        }
    }

    async fn call<
        Q: Message + Default,
        A: Message,
        F: Future<Output = Result<Response<A>, Status>>,
    >(
        &self,
        caller: &Caller,
        v1::Call {
            method, request, ..
        }: v1::Call,
        handler: impl FnOnce(Request<Q>) -> F,
    ) -> Result<Bytes, Status> {
        let (began, span) = (Instant::now(), spans::request(&method));
        let answer = async {
            self.authorizer.admit_call(caller, &method).await?;
            // Use `Internal`, because tonic gives that code to a plain call that cannot be decoded.
            let request = Q::decode(request).map_err(|why| Status::internal(why.to_string()))?;
            let mut request = Request::new(request);
            request.extensions_mut().insert(caller.clone());
            Ok(handler(request).await?.get_ref().encode_to_vec().into())
        };
        let answer: Result<Bytes, Status> = answer.instrument(span.clone()).await;
        let code = answer.as_ref().map_or_else(Status::code, |_| Code::Ok);
        metrics::count_call(self.consensus.meters(), &span, &method, code, began);
        answer
    }
}
