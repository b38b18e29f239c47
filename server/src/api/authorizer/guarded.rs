//! The authorizer as a service around one route.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::extract::Request;
use axum::response::Response;
use axum::routing::{Route, future::RouteFuture};
use futures::future::{BoxFuture, Either};
use tenure_core::state::Ask;
use tonic::Status;
use tonic::codegen::Service;

use super::table::{self, Rule};
use super::{Authorizer, impersonation};
use crate::caller::Caller;

#[derive(Clone)]
pub(super) struct Guarded {
    pub(super) authorizer: Arc<Authorizer>,
    pub(super) route: Route,
}

impl Service<Request> for Guarded {
    type Response = Response;
    type Error = Infallible;
    type Future = Either<RouteFuture<Infallible>, BoxFuture<'static, Result<Response, Infallible>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        if self.authorizer.admits_at_once(&request) {
            return Either::Left(self.route.call(request));
        }
        let Guarded {
            authorizer,
            mut route,
        } = self.clone();
        Either::Right(Box::pin(async move {
            match authorizer.admit(&mut request).await {
                Ok(()) => route.call(request).await,
                Err(status) => Ok(status.into_http()),
            }
        }))
    }
}

impl Authorizer {
    /// The fast path for reads and writes with a valid key, which are nearly all requests. It
    /// allocates no future.
    fn admits_at_once(&self, request: &Request) -> bool {
        let ask = match table::rule(request.uri().path()) {
            Some(Rule::Identity) => None,
            Some(Rule::Needs(Ask::Read)) => Some(Ask::Read),
            Some(_) | None => return false,
        };
        let counts = |caller: &Caller| {
            caller
                .presented()
                .is_some_and(|who| self.judge(caller, who, ask).is_ok())
        };
        impersonation::named_in(request.headers()).is_none()
            && request.extensions().get().is_some_and(counts)
    }

    async fn admit(&self, request: &mut Request) -> Result<(), Status> {
        let uri = request.uri().clone();
        // Refuse an unknown method first. Any code but `Unimplemented` would give it its own series
        // in the metrics.
        rule(uri.path())?;
        let mut caller: Caller = request.extensions().get().cloned().unwrap_or_default();
        if let Some(named) = self.named(&caller, request.headers_mut()).await? {
            if !impersonation::may_call(uri.path()) {
                return Err(Status::permission_denied(
                    "a server cannot make this call for another caller. Connect to the leader itself, and not through another server",
                ));
            }
            request.extensions_mut().insert(named.clone());
            caller = named;
        }
        self.admit_call(&caller, uri.path()).await
    }

    /// Checks one call of a method.
    pub(in crate::api) async fn admit_call(
        &self,
        caller: &Caller,
        path: &str,
    ) -> Result<(), Status> {
        match rule(path)? {
            Rule::Everybody => Ok(()),
            Rule::Identity => self.check(caller, None, path).await,
            Rule::Surface(surface) => self.surface(caller, surface).await.map(drop),
            Rule::Needs(ask) => {
                self.check(caller, Some(ask), path).await?;
                // Some calls leave no entry in the history, such as a transfer of leadership. So
                // log them here.
                if let (Ask::Operate | Ask::Administer, Some(name)) = (ask, caller.name()) {
                    tracing::info!(target: "audit", from = %caller.address(), "{name} calls {path}");
                }
                Ok(())
            }
        }
    }
}

fn rule(path: &str) -> Result<Rule, Status> {
    table::rule(path).ok_or_else(|| {
        Status::unimplemented(
            "this server has no such method. It may run an older version of \
     Tenure than the client",
        )
    })
}
