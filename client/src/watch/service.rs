//! Begins the watch of one service, and checks that it is the service that the caller means.

use super::{Pair, Records};
use crate::{Client, Error, Refusal, ops::find_service};
use tenure_core::records::{Service, ServiceKind};
use tenure_core::state::{Filter, Key, Record, RecordKind};
use tenure_core::values::{Revision, ServiceName};

/// Watches some kinds of record of a service, which must exist and be of this kind. Also returns
/// the first view.
pub(crate) async fn watch_service(
    client: &Client,
    name: ServiceName,
    kind: ServiceKind,
    records: &[RecordKind],
) -> Result<(Pair, Records), Error> {
    let filter = Filter {
        kinds: records
            .iter()
            .copied()
            .chain([RecordKind::Service])
            .collect(),
        services: [name.clone()].into(),
    };
    let mut pair = Pair::new(client.shared().clone(), &filter);
    let mut view = pair.reach(Revision(0)).await?.clone();
    let seen = view.get(&Key::Service(name.clone()));
    // The watched server may lag, so only a linearizable read can prove a mistake. That read needs
    // a leader, and a program with the right name must be able to start without one.
    if !matches!(seen, Some(Record::Service(record)) if record.kind() == kind) {
        let state = client.ops().service_state(&name).await?;
        let service = find_service(&state, &name)?;
        if service.kind() != kind {
            return Err(wrong_kind(service, kind));
        }
        view = pair.reach(service.created).await?.clone();
    }
    Ok((pair, view))
}

fn wrong_kind(service: &Service, needed: ServiceKind) -> Error {
    let (name, kind) = (&service.name, service.kind());
    let method = match kind {
        ServiceKind::Primary => "follow",
        ServiceKind::Peers => "balance",
        ServiceKind::Copies => "copies",
    };
    let detail = format!(
        "service {name} is of the kind {kind}, but this call needs the kind {needed}. Check the name, or use \
         `Client::{method}`"
    );
    Error::refused(Refusal::WrongKind, detail)
}
