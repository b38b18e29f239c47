//! Finds out which holders of copies are lost, which are back, and whose data were replaced. The leader proposes only
//! changes.

use super::{CopiesState, propose};
use crate::controller::{
    Context,
    cluster::Cluster,
    effects::{CopiesProposal, Effects, Proposal},
};
use crate::copies::{CopiesCommand, Holder, Ledger, repair::NodeView};
use crate::{Command, Health, Lifecycle, NodeId, Presence, ServiceName};
use std::collections::BTreeMap;

impl CopiesState {
    /// Proposes the changes of all holders. All losses and returns go into one log entry.
    pub(super) fn update_holder_health(
        &mut self,
        ctx: Context<'_>,
        cluster: &Cluster,
        service: &ServiceName,
        ledger: &Ledger,
        effects: &mut Effects,
    ) {
        let (mut nodes, mut batch) = (Vec::new(), Vec::new());
        for holder in ledger.holders() {
            let node = holder.node();
            if !holder.is_lost() {
                self.lost_at.remove(&node);
            }
            let change = change_of(ctx, cluster, service, holder);
            if let Some(what) = change
                && self.turning.insert(node)
            {
                if matches!(what, CopiesCommand::Renew { .. }) {
                    propose(service, CopiesProposal::Holders(vec![node]), what, effects);
                } else {
                    let service = service.clone();
                    batch.push(Command::Copies { service, what });
                    nodes.push(node);
                }
            }
        }
        if !batch.is_empty() {
            let purpose = Proposal::Copies(service.clone(), CopiesProposal::Holders(nodes));
            effects.propose(purpose, Command::Batch(batch));
        }
    }

    /// What a plan must know about the nodes besides the ledger.
    pub(super) fn views(
        &mut self,
        ctx: Context<'_>,
        cluster: &Cluster,
        service: &ServiceName,
        ledger: &Ledger,
    ) -> BTreeMap<NodeId, NodeView> {
        let mut views = BTreeMap::new();
        for holder in ledger.holders() {
            let node = holder.node();
            let known = cluster.members.get(node);
            let told = known.and_then(|known| known.status(service)?.holder.as_ref());
            let lost_at = holder.is_lost().then(|| {
                let since = *self.lost_at.entry(node).or_insert(ctx.now);
                let record = ctx.state.nodes().get(&node);
                // A node in maintenance will come back, so its copies need no replacement. Its repair grace never
                // expires.
                match record.map(|record| record.lifecycle) {
                    Some(Lifecycle::Maintenance) => ctx.now,
                    Some(
                        Lifecycle::Joining
                        | Lifecycle::Active
                        | Lifecycle::Draining
                        | Lifecycle::Removed,
                    )
                    | None => since,
                }
            });
            let view = NodeView {
                free: told.and_then(|told| told.free),
                load: told.map_or(0, |told| told.load),
                lost_at,
            };
            views.insert(node, view);
        }
        views
    }
}

/// The command for a holder that is lost, is back, or has other data. None if nothing changed.
fn change_of(
    ctx: Context<'_>,
    cluster: &Cluster,
    service: &ServiceName,
    holder: &Holder,
) -> Option<CopiesCommand> {
    let node = ctx.state.nodes().get(&holder.node())?;
    let known = cluster.members.get(node.id);
    let status = known.and_then(|known| known.status(service));
    let told = status.and_then(|status| status.holder.as_ref());
    let folder = told.map_or(0, |told| told.folder);
    let member = node.member();
    let silent = is_silent(ctx, cluster, service, node.id);
    if folder != 0 && folder != holder.folder() && !silent {
        return Some(CopiesCommand::Renew { member, folder });
    }
    let gone = status.is_some_and(|status| status.presence == Presence::Exited);
    let runs = status.is_some_and(|status| status.presence == Presence::Running);
    match (holder.is_lost(), silent || gone) {
        (false, true) => Some(CopiesCommand::Lose { member }),
        (true, false) if runs => Some(CopiesCommand::Regain { member }),
        (true | false, _) => None,
    }
}

/// Whether a holder has been silent for its lease. Silence counts only while this leader has a quorum
/// and hears a majority of the servers. A node without an agent is left alone.
fn is_silent(ctx: Context<'_>, cluster: &Cluster, service: &ServiceName, node: NodeId) -> bool {
    let known = cluster.members.get(node);
    let instance = ctx.state.instance(service, node);
    // An agent reports a role for a healthy holder. An operator reports none.
    let by_agent =
        instance.filter(|it| it.report.role.is_some() || it.report.health != Health::Healthy);
    let has_agent = known.is_some() || by_agent.is_some_and(|it| it.reported_in.0 > 0);
    has_agent && cluster.lease.may_judge(ctx) && cluster.lease.is_overdue(ctx, node, known)
}
