//! Commands on the copies of items. A batch is never rolled back. Each item is checked on its own,
//! and an accepted item stays accepted.

use super::{ApplyResult, at_most, known_service, present_node};
use crate::copies::{
    Accepted, Catalog, CopiesCommand, CopiesRefusal, ITEMS_PER_REQUEST_MAX, ItemName, Obstacles,
    OneCopy, Placing, Rebalance, RebalanceStep, Removing, StorageNodeRecord,
};
use crate::records::{Instance, NodeRecord, NodeRef, Subject};
use crate::state::change::Change;
use crate::state::{Detail, Key, Record, Reject, RejectCode, State};
use crate::values::{Member, NodeId, ServiceName};
use std::sync::Arc;

/// The maximum number of items that a reject names. The reject's detail has no room for more.
const NAMED: usize = 8;

type Answer = Result<Accepted, CopiesRefusal>;

pub(super) fn run(
    change: &mut Change<'_>,
    name: &ServiceName,
    what: &CopiesCommand,
) -> ApplyResult {
    if change.state.catalog(name).is_none() {
        let kind = known_service(change.state, name)?.kind();
        let reject = Reject::new(RejectCode::NotACopiesService, name);
        return Err(reject.detail(Detail::Kind(kind)));
    }
    let repairs = matches!(what, CopiesCommand::Accept(_));
    if what.changes_items() && !repairs && change.state.is_catalog_suspect(name) {
        return Err(Reject::new(RejectCode::Recovering, name));
    }
    at_most(Subject::Batch, what.items(), ITEMS_PER_REQUEST_MAX)?;
    match what {
        CopiesCommand::Lose { member } => turn(change, name, *member, true),
        CopiesCommand::Regain { member } => turn(change, name, *member, false),
        CopiesCommand::Rebalance(step) => rebalance(change, name, *step),
        CopiesCommand::Empty { node, accept_loss } => empty(change, name, *node, *accept_loss),
        CopiesCommand::Renew { member, directory } => renew(change, name, *member, *directory),
        batch @ (CopiesCommand::Place(_)
        | CopiesCommand::Report(_)
        | CopiesCommand::Verify(_)
        | CopiesCommand::Assign(_)
        | CopiesCommand::Drop(_)
        | CopiesCommand::Dropped(_)
        | CopiesCommand::Accept(_)
        | CopiesCommand::Remove(_)) => {
            take(change, name, batch);
            // Items have no revision. Without one, the history would lack an operator's word.
            if repairs && change.answers.iter().flatten().any(Result::is_ok) {
                let mut service =
                    crate::records::Service::clone(&*known_service(change.state, name)?);
                service.modified = change.revision;
                change.put(Record::Service(Arc::new(service)));
            }
            Ok(None)
        }
    }
}

/// Applies a batch, and keeps an answer for each of its items.
fn take(change: &mut Change<'_>, name: &ServiceName, batch: &CopiesCommand) {
    let Some(catalog) = change.state.catalog_mut(name) else {
        return;
    };
    let floor = catalog.floor;
    let (answers, names): (Vec<Answer>, Vec<&ItemName>) = match batch {
        CopiesCommand::Place(items) => {
            let place = |one: &Placing| {
                catalog
                    .place(&one.item, one.wanted, &one.nodes)
                    .map(nothing)
            };
            let answers = items.iter().map(place).collect();
            (answers, items.iter().map(|one| &one.item).collect())
        }
        CopiesCommand::Report(items) => {
            let answers = catalog.report(items).unwrap_or_default();
            (answers, items.iter().map(|one| &one.item).collect())
        }
        CopiesCommand::Accept(items) => {
            let answers = items.iter().map(|one| catalog.accept(one).map(nothing));
            (
                answers.collect(),
                items.iter().map(|one| &one.item).collect(),
            )
        }
        CopiesCommand::Verify(items) => {
            let answers = catalog.verify(items).unwrap_or_default().into_iter();
            let same = |(one, same): (&crate::copies::Checked, Result<bool, CopiesRefusal>)| {
                let (item, version) = (one.item.clone(), one.version);
                match same? {
                    true => Ok(Accepted::default()),
                    false => Err(CopiesRefusal::ChecksumDiffers { item, version }),
                }
            };
            let answers = items.iter().zip(answers).map(same).collect();
            (answers, items.iter().map(|one| &one.item).collect())
        }
        CopiesCommand::Assign(items) => each(catalog, items, Catalog::assign),
        CopiesCommand::Drop(items) => each(catalog, items, Catalog::drop_copy),
        CopiesCommand::Dropped(items) => each(catalog, items, Catalog::dropped),
        CopiesCommand::Remove(items) => {
            let remove = |one: &Removing| catalog.remove_item(&one.item, one.version).map(nothing);
            let answers = items.iter().map(remove).collect();
            (answers, items.iter().map(|one| &one.item).collect())
        }
        CopiesCommand::Empty { .. }
        | CopiesCommand::Lose { .. }
        | CopiesCommand::Regain { .. }
        | CopiesCommand::Renew { .. }
        | CopiesCommand::Rebalance(_) => return,
    };
    if catalog.floor != floor {
        change.touched.push(Key::Floor(name.clone()));
    }
    let changed =
        |answer: &Answer| matches!(answer, Ok(_) | Err(CopiesRefusal::ChecksumDiffers { .. }));
    for (answer, item) in answers.iter().zip(names) {
        if changed(answer) {
            change.touched.push(Key::Item(name.clone(), item.clone()));
        }
    }
    change.answers = Some(answers);
}

fn nothing<T>(_: T) -> Accepted {
    Accepted::default()
}

fn each<'a>(
    catalog: &mut Catalog,
    copies: &'a [OneCopy],
    act: impl Fn(&mut Catalog, &ItemName, NodeId) -> Result<(), CopiesRefusal>,
) -> (Vec<Answer>, Vec<&'a ItemName>) {
    let one = |copy: &OneCopy| act(catalog, &copy.item, copy.node).map(nothing);
    let answers = copies.iter().map(one).collect();
    (answers, copies.iter().map(|copy| &copy.item).collect())
}

/// The node of a member, if the node is still in that incarnation and is a storage node.
fn member(
    change: &Change<'_>,
    name: &ServiceName,
    member: Member,
) -> Result<Arc<NodeRecord>, Reject> {
    let node = present_node(change.state, &NodeRef::Id(member.node))?;
    if node.incarnation != member.incarnation {
        let reject = Reject::new(RejectCode::WrongIncarnation, &node.name);
        return Err(reject.values(member.incarnation.0, node.incarnation.0));
    }
    instance(change, name, &node)?;
    Ok(node)
}

fn instance(
    change: &Change<'_>,
    name: &ServiceName,
    node: &NodeRecord,
) -> Result<Arc<Instance>, Reject> {
    let found = change.state.instance(name, node.id).cloned();
    found.ok_or_else(|| Reject::new(RejectCode::NotFound, Subject::instance(name, &node.name)))
}

fn turn(change: &mut Change<'_>, name: &ServiceName, of: Member, lost: bool) -> ApplyResult {
    let node = member(change, name, of)?;
    let storage_node = change
        .state
        .catalog(name)
        .and_then(|catalog| catalog.storage_node(node.id));
    let Some((was, directory)) =
        storage_node.map(|storage_node| (storage_node.is_lost(), storage_node.directory()))
    else {
        return Ok(None);
    };
    if was != lost {
        put_storage_node(change, name, node.id, lost, directory);
    }
    Ok(None)
}

fn put_storage_node(
    change: &mut Change<'_>,
    name: &ServiceName,
    node: NodeId,
    lost: bool,
    directory: u64,
) {
    if lost || directory != 0 {
        let service = name.clone();
        change.put(Record::StorageNode(Arc::new(StorageNodeRecord {
            service,
            node,
            lost,
            directory,
        })));
    } else {
        change.delete(&Key::StorageNode(name.clone(), node));
    }
}

fn renew(change: &mut Change<'_>, name: &ServiceName, of: Member, directory: u64) -> ApplyResult {
    let node = member(change, name, of)?.id;
    if directory == 0 {
        let reject = Reject::new(RejectCode::Invalid, Subject::instance(name, node));
        return Err(reject.detail(Detail::DirectoryIdZero));
    }
    let Some(catalog) = change.state.catalog_mut(name) else {
        return Ok(None);
    };
    let known = catalog
        .storage_node(node)
        .map_or(0, crate::copies::StorageNodeState::directory);
    if known == directory {
        return Ok(None);
    }
    let stored = if known == 0 {
        Vec::new()
    } else {
        catalog.items_on(node)
    };
    drop(catalog.renew(node, directory));
    touch(change, name, stored);
    change.touched.push(Key::StorageNode(name.clone(), node));
    Ok(None)
}

fn touch(change: &mut Change<'_>, name: &ServiceName, items: Vec<ItemName>) {
    let key = |item| Key::Item(name.clone(), item);
    change.touched.extend(items.into_iter().map(key));
}

/// Forgets all copies on a node. This loss is permanent, but a change of items alone would not
/// reach watchers and the history. So the instance is marked as changed too.
fn empty(change: &mut Change<'_>, name: &ServiceName, node: NodeId, accept: bool) -> ApplyResult {
    let node = present_node(change.state, &NodeRef::Id(node))?;
    let now = instance(change, name, &node)?;
    let Some(catalog) = change.state.catalog_mut(name) else {
        return Ok(None);
    };
    if catalog.is_evacuated(node.id) {
        return Ok(None);
    }
    if !accept {
        let obstacles = catalog.removal_obstacles(node.id, NAMED);
        refuse(&node, name, obstacles.unwrap_or_default())?;
    }
    let stored = catalog.items_on(node.id);
    drop(catalog.empty(node.id));
    touch(change, name, stored);
    let modified = change.revision;
    change.put(Record::Instance(Arc::new(Instance {
        modified,
        ..(*now).clone()
    })));
    Ok(None)
}

fn rebalance(change: &mut Change<'_>, name: &ServiceName, step: RebalanceStep) -> ApplyResult {
    let now = change.state.rebalance(name).cloned();
    let paused = match (step, &now) {
        (RebalanceStep::Stop, _) => {
            change.delete(&Key::Rebalance(name.clone()));
            return Ok(None);
        }
        (RebalanceStep::Start, Some(now)) => now.paused,
        (RebalanceStep::Start, None) => false,
        (RebalanceStep::Pause | RebalanceStep::Resume, None) => {
            let subject = Subject::Rebalance(name.clone());
            return Err(Reject::new(RejectCode::NotFound, subject));
        }
        (RebalanceStep::Pause, Some(_)) => true,
        (RebalanceStep::Resume, Some(_)) => false,
    };
    if now.is_none_or(|now| now.paused != paused) {
        let (service, since) = (name.clone(), change.revision);
        change.put(Record::Rebalance(Arc::new(Rebalance {
            service,
            paused,
            since,
        })));
    }
    Ok(None)
}

/// Promise 9: refuses a drain that would leave items with too few fresh copies, and names the
/// items.
pub(super) fn check_drain(state: &State, node: &NodeRecord) -> Result<(), Reject> {
    for service in state.services_on(node.id) {
        if let Some(catalog) = state.catalog(service) {
            let obstacles = catalog.drain_obstacles(node.id, NAMED);
            refuse(node, service, obstacles.unwrap_or_default())?;
        }
    }
    Ok(())
}

/// Promise 9: refuses to remove an instance while the catalog has copies on its node. There is no
/// exception.
pub(super) fn check_removal(
    state: &State,
    name: &ServiceName,
    node: &NodeRecord,
) -> Result<(), Reject> {
    let Some(storage_node) = state
        .catalog(name)
        .and_then(|catalog| catalog.storage_node(node.id))
    else {
        return Ok(());
    };
    if storage_node.items() == 0 {
        return Ok(());
    }
    let subject = Subject::instance(name, &node.name);
    let reject =
        Reject::new(RejectCode::StorageNodeHasCopies, subject).values(0, storage_node.items());
    Err(reject)
}

/// Refuses to remove a service that still has items.
pub(super) fn check_service(state: &State, name: &ServiceName) -> Result<(), Reject> {
    let items = state.catalog(name).map_or(0, Catalog::count);
    if items == 0 {
        return Ok(());
    }
    let reject = Reject::new(RejectCode::ServiceHasItems, name);
    Err(reject.values(0, items))
}

fn refuse(node: &NodeRecord, service: &ServiceName, obstacles: Obstacles) -> Result<(), Reject> {
    if obstacles.count == 0 {
        return Ok(());
    }
    let subject = Subject::instance(service, &node.name);
    let (count, first) = (obstacles.count, Detail::first(&obstacles.first));
    let reject = Reject::new(RejectCode::CopiesNeeded, subject).values(0, obstacles.count);
    Err(reject.detail(Detail::Items { count, first }))
}
