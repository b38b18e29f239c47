//! Discovery: reads of services, instances and their roles.

use super::memory::{Account, LISTS_AT_ONCE};
use super::portion::fill;
use super::read::Reads;
use super::{parse, refusal, watch};
use crate::Reply;
use crate::caller::Caller;
use crate::consensus::Consensus;
use futures::{Stream, stream};
use std::{pin::Pin, sync::Arc};
use tenure_core::access::Principal;
use tenure_core::state::{Record, Routing, State};
use tenure_core::values::ServiceName;
use tenure_proto::{parse_filter, v1};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

pub(super) struct Service {
    consensus: Consensus,
    reads: Reads,
    /// The limit of an open cluster, which cannot tell its callers apart.
    lists: Arc<Semaphore>,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Service {
    pub(super) fn new(consensus: Consensus, reads: Reads) -> Self {
        Self {
            consensus,
            reads,
            lists: Arc::new(Semaphore::new(LISTS_AT_ONCE)),
        }
    }
}

fn resolve(state: &State, name: &ServiceName) -> Option<v1::ResolveResponse> {
    let service = state.services().get(name)?;
    let instances = || state.instances(name);
    let nodes = instances().filter_map(|instance| state.nodes().get(&instance.node));
    let pins = instances().filter_map(|instance| state.pins().get(&instance.node));
    let routing = Routing::of(state, name);
    Some(v1::ResolveResponse {
        header: None,
        service: Some(service.as_ref().into()),
        assignment: state
            .assignment(name)
            .map(|assignment| assignment.as_ref().into()),
        instances: instances()
            .map(|instance| instance.as_ref().into())
            .collect(),
        nodes: nodes.map(|node| node.as_ref().into()).collect(),
        pins: pins.map(|pin| pin.as_ref().into()).collect(),
        takes_requests: routing
            .taking_requests()
            .map(|instance| instance.node.0)
            .collect(),
    })
}

/// R5: the agent of such a node may follow a living cluster, and its proxies must stay with it.
fn is_proxy_of_gone_node(state: &State, who: &Principal) -> bool {
    let gone = state.recovery().assurances.gone.iter();
    gone.filter_map(|name| state.find_node(&name.into()))
        .any(|node| *who == Principal::proxy_of(node.id))
}

#[tonic::async_trait]
impl v1::discovery_server::Discovery for Service {
    async fn resolve(&self, request: Request<v1::ResolveRequest>) -> Reply<v1::ResolveResponse> {
        let request = request.into_inner();
        let name = parse::service(&request.service)?;
        let absent = || refusal::not_found(format!("there is no service {name}"));
        let find = |state: &State| resolve(state, &name).ok_or_else(absent);
        let (header, found) = self.reads.find(request.consistency, find).await?;
        Ok(Response::new(v1::ResolveResponse {
            header: Some(header),
            ..found
        }))
    }

    async fn get_instance(
        &self,
        request: Request<v1::GetInstanceRequest>,
    ) -> Reply<v1::GetInstanceResponse> {
        let request = request.into_inner();
        let name = parse::service(&request.service)?;
        let node = parse::node("node", request.node)?;
        let (header, found) = self
            .reads
            .read(request.consistency, |state| {
                let node = state.find_node(&node)?;
                state.instance(&name, node.id).cloned()
            })
            .await?;
        let missing =
            || refusal::not_found(format!("there is no instance of {name} on node {node}"));
        let instance = found.ok_or_else(missing)?;
        let instance = Some(instance.as_ref().into());
        Ok(Response::new(v1::GetInstanceResponse {
            header: Some(header),
            instance,
        }))
    }

    type ListStream = Answers<v1::ListResponse>;

    async fn list(&self, request: Request<v1::ListRequest>) -> Reply<Self::ListStream> {
        let account = request.extensions().get::<Arc<Account>>();
        let lists = account
            .map_or(&self.lists, |account| &account.lists)
            .clone();
        let request = request.into_inner();
        let filter = parse_filter(&request.kinds, &request.services).map_err(refusal::invalid)?;
        let permit = lists.try_acquire_owned();
        let permit = permit.map_err(|_| {
            refusal::overloaded(
                "this server is answering too many list requests; try again \
         shortly",
            )
        })?;
        let node = request
            .node
            .map(|node| parse::node("node", Some(node)))
            .transpose()?;
        let all = |state: &State| match node.and_then(|node| state.find_node(&node)) {
            Some(node) => state.records_around(node.id),
            None => filter.page(state, None, usize::MAX),
        };
        let (header, records) = self.reads.read(request.consistency, all).await?;
        let answers = parts(records).map(move |records| {
            let _until_sent = &permit;
            Ok(v1::ListResponse {
                header: Some(header),
                records,
            })
        });
        Ok(Response::new(Box::pin(stream::iter(answers))))
    }

    type WatchStream = Answers<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<Self::WatchStream> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let filter = parse_filter(&request.kinds, &request.services).map_err(refusal::invalid)?;
        // A watch never goes back. So a client of a mere copy could not return to the living
        // cluster.
        if self
            .consensus
            .reader()
            .read(tenure_core::state::State::awaits_agents)
        {
            return Err(refusal::awaits_agents());
        }
        if self.consensus.is_disowned() {
            return Err(refusal::disowned());
        }
        if let Some(who) = caller.presented()
            && self
                .consensus
                .reader()
                .read(|state| is_proxy_of_gone_node(state, &who.principal))
        {
            return Err(refusal::node_is_gone());
        }
        let watcher = watch::Watcher::new(
            &self.consensus,
            self.reads.clone(),
            filter,
            request.after_revision,
        );
        let watcher = watcher.with_progress_ms(request.progress_ms);
        Ok(Response::new(Box::pin(watcher.answers())))
    }
}

/// At least one part, so that an empty list has a header too.
fn parts(records: Vec<Record>) -> impl Iterator<Item = Vec<v1::Record>> {
    let mut rest = records.into_iter().peekable();
    let mut begun = false;
    std::iter::from_fn(move || {
        if begun && rest.peek().is_none() {
            return None;
        }
        begun = true;
        Some(fill(&mut rest, |record| v1::Record::try_from(&record).ok()))
    })
}
