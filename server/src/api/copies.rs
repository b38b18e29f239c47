//! The Copies service: places, reports, locates and lists items, and serves operators. Each item is
//! parsed and answered separately.

use super::{command, parse, read::Reads, refusal};
use crate::Reply;
use crate::caller::{Author, Caller};
use crate::consensus::Consensus;
use crate::control::Control;
use crate::hub::HeartbeatHub;
use std::sync::Arc;
use tenure_core::access::{Fingerprint, Principal};
use tenure_core::copies::{
    Accepted, CopiesCommand, CopiesRefusal, ITEMS_PER_REQUEST_MAX, ItemName, Placing,
    RebalanceStep, Removing, Reported,
};
use tenure_core::records::ServiceKind;
use tenure_core::state::{Ask, Outcome, State};
use tenure_core::values::ServiceName;
use tenure_proto::{copies as wire, v1};
use tonic::{Request, Response, Status};

mod operate;
mod query;

/// Items in one log entry, at most.
const ITEMS_PER_ENTRY: usize = 1_024;

pub(super) struct Service {
    consensus: Consensus,
    reads: Reads,
    control: Control,
    hub: Arc<HeartbeatHub>,
}

type Answer = Result<Accepted, CopiesRefusal>;

impl Service {
    pub(super) fn new(
        consensus: Consensus,
        reads: Reads,
        control: Control,
        hub: Arc<HeartbeatHub>,
    ) -> Self {
        Self {
            consensus,
            reads,
            control,
            hub,
        }
    }

    /// Commits a batch in parts that fit into log entries. Items that could not be parsed keep
    /// their refusal.
    ///
    /// When a part fails, the whole call returns that error, even if earlier parts are committed.
    /// The caller may ask for every item again.
    async fn commit<T>(
        &self,
        author: &Author,
        service: &ServiceName,
        items: Vec<Result<T, CopiesRefusal>>,
        ask: impl Fn(Vec<T>) -> CopiesCommand,
    ) -> Result<Vec<Answer>, Status> {
        let mut answers: Vec<Option<Answer>> = Vec::with_capacity(items.len());
        let mut good = Vec::with_capacity(items.len());
        for item in items {
            match item {
                Ok(item) => {
                    good.push(item);
                    answers.push(None);
                }
                Err(refusal) => answers.push(Some(Err(refusal))),
            }
        }
        let mut taken = Vec::with_capacity(good.len());
        let mut good = good.into_iter().peekable();
        while good.peek().is_some() {
            let part: Vec<T> = good.by_ref().take(ITEMS_PER_ENTRY).collect();
            let what = ask(part);
            let outcome =
                command::on_copies(&self.consensus, author, service.clone(), what).await?;
            if let Outcome::Answered { answers, .. } = outcome {
                taken.extend(answers);
            }
        }
        let mut taken = taken.into_iter();
        let answer = |known: Option<Answer>| known.or_else(|| taken.next());
        let all: Option<Vec<Answer>> = answers.into_iter().map(answer).collect();
        all.ok_or_else(|| Status::internal("the log returned fewer answers than there were items"))
    }
}

/// Refuses a request with too many items.
fn bounded(items: usize) -> Result<(), Status> {
    if items <= ITEMS_PER_REQUEST_MAX {
        return Ok(());
    }
    Err(refusal::invalid(format!(
        "items: has {items} elements, at most {ITEMS_PER_REQUEST_MAX} are allowed; send them in parts"
    )))
}

/// Refuses an unknown service, and one that stores no copies.
fn check_kind(state: &State, service: &ServiceName) -> Result<(), Status> {
    let Some(known) = state.services().get(service) else {
        return Err(refusal::not_found(format!("there is no service {service}")));
    };
    let kind = known.kind();
    if kind == ServiceKind::Copies {
        return Ok(());
    }
    Err(refusal::invalid(format!(
        "{service} is a service of kind {kind}, so it stores no copies of items"
    )))
}

/// Also refuses while the catalog may lack items. A caller would take them for absent.
fn check_catalog(state: &State, service: &ServiceName) -> Result<(), Status> {
    match state.is_catalog_suspect(service) {
        true => Err(refusal::rejected(&tenure_core::state::Reject::new(
            tenure_core::state::RejectCode::Recovering,
            service,
        ))),
        false => check_kind(state, service),
    }
}

fn copies_wanted(copies: u32) -> Result<u8, CopiesRefusal> {
    let wanted = u8::try_from(copies).unwrap_or(u8::MAX);
    if wanted > tenure_core::copies::WANTED_MAX {
        return Err(CopiesRefusal::BadWanted(wanted));
    }
    Ok(wanted)
}

#[tonic::async_trait]
impl v1::copies_server::Copies for Service {
    async fn place(
        &self,
        request: Request<v1::PlaceItemsRequest>,
    ) -> Reply<v1::PlaceItemsResponse> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let (caller, request) = (Caller::of(&request), request.into_inner());
        bounded(request.items.len())?;
        let service = self.writable(&caller, &request.service)?;
        let named = |item: v1::place_items_request::Item| {
            Ok((ItemName::new(&item.name)?, copies_wanted(item.copies)?))
        };
        let items: Vec<Result<(ItemName, u8), CopiesRefusal>> =
            request.items.into_iter().map(named).collect();
        let placings = self.propose(&service, &items)?;
        let answers = self
            .commit(&author, &service, placings, CopiesCommand::Place)
            .await?;
        let names: Vec<Result<ItemName, CopiesRefusal>> = items
            .into_iter()
            .zip(answers)
            .map(|(item, answer)| answer.and(item).map(|(name, _)| name))
            .collect();
        let (header, items, storage_nodes) = self.located_now(&service, &names)?;
        Ok(Response::new(v1::PlaceItemsResponse {
            header: Some(header),
            items,
            storage_nodes,
        }))
    }

    async fn report(
        &self,
        request: Request<v1::ReportCopiesRequest>,
    ) -> Reply<v1::ReportCopiesResponse> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let (caller, request) = (Caller::of(&request), request.into_inner());
        bounded(request.items.len())?;
        let service = self.writable(&caller, &request.service)?;
        let items: Vec<Result<Reported, CopiesRefusal>> =
            request.items.into_iter().map(wire::reported).collect();
        let answers = self
            .commit(&author, &service, items, CopiesCommand::Report)
            .await?;
        Ok(Response::new(v1::ReportCopiesResponse {
            header: Some(self.header()),
            items: answers.iter().map(wire::accepted_to_wire).collect(),
        }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveItemsRequest>,
    ) -> Reply<v1::RemoveItemsResponse> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let (caller, request) = (Caller::of(&request), request.into_inner());
        bounded(request.items.len())?;
        let service = self.writable(&caller, &request.service)?;
        let removing = |item: v1::remove_items_request::Item| {
            let (item, version) = (ItemName::new(&item.name)?, item.version);
            Ok(Removing { item, version })
        };
        let items = request.items.into_iter().map(removing).collect();
        let answers = self
            .commit(&author, &service, items, CopiesCommand::Remove)
            .await?;
        let result = |answer: &Answer| v1::remove_items_response::Result {
            refusal: answer.as_ref().err().map(Into::into),
        };
        Ok(Response::new(v1::RemoveItemsResponse {
            header: Some(self.header()),
            items: answers.iter().map(result).collect(),
        }))
    }

    async fn accept(
        &self,
        request: Request<v1::AcceptCopiesRequest>,
    ) -> Reply<v1::ReportCopiesResponse> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let (caller, request) = (Caller::of(&request), request.into_inner());
        bounded(request.items.len())?;
        let service = self.writable(&caller, &request.service)?;
        let items = request.items.into_iter().map(wire::reported).collect();
        let answers = self
            .commit(&author, &service, items, CopiesCommand::Accept)
            .await?;
        Ok(Response::new(v1::ReportCopiesResponse {
            header: Some(self.header()),
            items: answers.iter().map(wire::accepted_to_wire).collect(),
        }))
    }

    async fn admit(&self, request: Request<v1::AdmitRequest>) -> Reply<v1::AdmitResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let service = parse::service(&request.service)?;
        let (ask, now) = (Ask::Items(&service), crate::clock::wall());
        refusal::unless_allowed(&self.consensus, &caller, ask, "to store items")?;
        let key = request.key[..].try_into().ok().map(Fingerprint);
        let (who, key) = Principal::parse(&request.principal)
            .zip(key)
            .ok_or_else(|| {
                refusal::invalid(
                    "principal and key must be the name and the key fingerprint from \
             a Tenure certificate",
                )
            })?;
        let decision = self.consensus.reader().read(|state| {
            state.identify(&who, &key, now)?;
            state.item_right(&who, &service, now)
        });
        Ok(Response::new(wire::admission_to_wire(decision)))
    }

    async fn locate(&self, request: Request<v1::LocateRequest>) -> Reply<v1::LocateResponse> {
        self.locate_items(request.into_inner())
            .await
            .map(Response::new)
    }

    async fn list(&self, request: Request<v1::ListItemsRequest>) -> Reply<v1::ListItemsResponse> {
        self.list_items(request.into_inner())
            .await
            .map(Response::new)
    }

    async fn status(
        &self,
        request: Request<v1::CopiesStatusRequest>,
    ) -> Reply<v1::CopiesStatusResponse> {
        self.copies_status(request.into_inner())
            .await
            .map(Response::new)
    }

    async fn obstacles(
        &self,
        request: Request<v1::ObstaclesRequest>,
    ) -> Reply<v1::ObstaclesResponse> {
        self.drain_obstacles(request.into_inner())
            .await
            .map(Response::new)
    }

    async fn verify(&self, request: Request<v1::VerifyRequest>) -> Reply<v1::VerifyResponse> {
        self.verify_copies(request.into_inner())
            .await
            .map(Response::new)
    }

    async fn rebalance(
        &self,
        request: Request<v1::RebalanceRequest>,
    ) -> Reply<v1::RebalanceResponse> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        self.rebalance_copies(author, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn empty_storage_node(
        &self,
        request: Request<v1::EmptyStorageNodeRequest>,
    ) -> Reply<v1::EmptyStorageNodeResponse> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        self.empty_the_storage_node(author, request.into_inner())
            .await
            .map(Response::new)
    }
}

impl Service {
    /// The service of this name, if the caller may write its items.
    fn writable(&self, caller: &Caller, service: &str) -> Result<ServiceName, Status> {
        let service = parse::service(service)?;
        refusal::unless_leading(&self.consensus)?;
        refusal::unless_allowed(
            &self.consensus,
            caller,
            Ask::Items(&service),
            "to write items",
        )?;
        Ok(service)
    }

    /// Chooses nodes for the copies of new items, from this server's local view. Existing items
    /// keep their nodes.
    fn propose(
        &self,
        service: &ServiceName,
        items: &[Result<(ItemName, u8), CopiesRefusal>],
    ) -> Result<Vec<Result<Placing, CopiesRefusal>>, Status> {
        let reports = self.hub.disks.of(service);
        let full = reports.iter().filter(|(_, report)| report.is_full());
        let full = full.map(|(node, _)| *node).collect();
        let good: Vec<(ItemName, u8)> = items.iter().flatten().cloned().collect();
        let places = self.consensus.reader().read(|state| {
            check_catalog(state, service)?;
            let catalog = state.catalog(service);
            Ok::<_, Status>(catalog.map(|catalog| catalog.propose_many(&good, &full)))
        })?;
        let mut places = places.unwrap_or_default().into_iter();
        let placing = |item: &Result<(ItemName, u8), CopiesRefusal>| {
            let (item, wanted) = item.clone()?;
            let nodes = places.next().unwrap_or_default();
            Ok(Placing {
                item,
                wanted,
                nodes,
            })
        };
        Ok(items.iter().map(placing).collect())
    }
}

/// The requested step of a rebalance. None for a dry run.
fn rebalance_step(action: i32) -> Result<Option<RebalanceStep>, Status> {
    use v1::rebalance_request::Action;
    match Action::try_from(action) {
        Ok(Action::Start) => Ok(Some(RebalanceStep::Start)),
        Ok(Action::DryRun) => Ok(None),
        Ok(Action::Pause) => Ok(Some(RebalanceStep::Pause)),
        Ok(Action::Resume) => Ok(Some(RebalanceStep::Resume)),
        Ok(Action::Cancel) => Ok(Some(RebalanceStep::Stop)),
        Ok(Action::Unspecified) | Err(_) => {
            let why = format!("action: {action} is unknown to this server");
            Err(refusal::invalid(why))
        }
    }
}
