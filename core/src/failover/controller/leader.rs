//! Routes each input to the state machines that it concerns, and assembles their directives into
//! grants.

use super::{
    Context, ControllerInput, ControllerOutput, OperatorRequest,
    cluster::{AgentEvidence, Cluster, MemberState, Taken},
    copies::Copies,
    effects::{Effects, Proposal},
    reports::Reports,
    service::{ServiceState, View},
    times::{RETRY_AFTER, TICK},
};
use crate::failover::decision::Blocker;
use crate::failover::{DesiredRole, Directive, Grant, Heartbeat};
use crate::records::Lifecycle;
use crate::recovery::HighWaterMark;
use crate::state::Outcome;
use crate::values::{Epoch, Member, Millis, Moment, NodeId, Revision, ServerId, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// A sweep over all nodes and services at each tick would keep a large deployment's leader busy. So
/// the interval between sweeps grows by one tick for every this many nodes and services.
const SWEPT_PER_TICK: usize = 200;
/// The most ticks between two sweeps.
const TICKS_UNSWEPT_MAX: usize = 10;

type Services = BTreeMap<ServiceName, ServiceState>;

/// The leader's in-memory state. Each leadership begins with an empty one.
#[derive(Debug, Clone)]
pub(crate) struct LeaderState {
    pub cluster: Cluster,
    pub services: Services,
    pub copies: Copies,
    reports: Reports,
    patched: super::patching::Return,
    effects: Effects,
    ticked_at: Moment,
    ticks_until_sweep: usize,
    /// When the leader last proposed a step of a recovery.
    recovery_proposed_at: Option<Moment>,
    /// Nodes whose directives have changed since their latest grant.
    outdated: BTreeSet<NodeId>,
}

impl LeaderState {
    pub fn new(term: u64, now: Moment, revision: Revision) -> Self {
        Self {
            cluster: Cluster::new(term, now, revision),
            services: Services::new(),
            copies: Copies::default(),
            reports: Reports::default(),
            patched: Default::default(),
            effects: Effects::new(term),
            ticked_at: Moment(0),
            ticks_until_sweep: 0,
            recovery_proposed_at: None,
            outdated: BTreeSet::new(),
        }
    }

    /// A leader of the same term with an empty memory. Its numbers go on, because proposals may be
    /// under way.
    pub fn in_new_era(&self, now: Moment, revision: Revision) -> Self {
        Self {
            effects: self.effects.clone(),
            ..Self::new(self.cluster.term, now, revision)
        }
    }

    pub fn handle(
        &mut self,
        ctx: Context<'_>,
        input: ControllerInput,
        out: &mut Vec<ControllerOutput>,
    ) {
        self.cluster.lease.count_stalls(ctx);
        match input {
            ControllerInput::Quorum(acked) => self.cluster.lease.quorum(acked),
            ControllerInput::LeaderlessSince(at) => self.cluster.lease.note_leaderless(at),
            ControllerInput::RelayAlive(server) => self.cluster.lease.relay_alive(server, ctx.now),
            ControllerInput::Heartbeat { via, member, beat } => {
                self.on_heartbeat(ctx, via, member, beat)
            }
            ControllerInput::Answered { node, allegiance } => {
                let own = self.latest_mark(ctx);
                self.cluster
                    .witnesses
                    .hear_answer(ctx, node, allegiance, own);
            }
            ControllerInput::SessionEnded { member, session } => {
                self.cluster.members.end(member, session)
            }
            ControllerInput::Doubled(member) => self.cluster.members.double(ctx.now, member),
            ControllerInput::Outcome { proposal, outcome } => {
                self.on_outcome(ctx, proposal, outcome)
            }
            ControllerInput::Ask { ask, request } => self.on_request(ctx, ask, request),
            ControllerInput::Applied => self.on_applied(ctx),
            ControllerInput::Tick => self.on_tick(ctx),
            ControllerInput::Lead { .. } | ControllerInput::Follow | ControllerInput::Voters(_) => {
            }
        }
        self.effects.flush(out);
    }

    /// Sends one grant to each member whose directives have changed. Otherwise the member would
    /// learn of the change only after its next heartbeat.
    pub fn grant_changes(&mut self, ctx: Context<'_>, out: &mut Vec<ControllerOutput>) {
        while let Some(node) = self.outdated.pop_first() {
            self.grant(ctx, node, &[]);
        }
        self.effects.flush(out);
    }

    /// Runs the state machines. Other commands may have changed a service, and some conditions
    /// change only with time.
    fn on_tick(&mut self, ctx: Context<'_>) {
        self.cluster.lease.relay_alive(ctx.server.server, ctx.now);
        if ctx.now.since(self.ticked_at) < TICK && self.ticked_at <= ctx.now {
            return;
        }
        self.ticked_at = ctx.now;
        if let Some(left) = self.ticks_until_sweep.checked_sub(1) {
            self.ticks_until_sweep = left;
            self.step_urgent(ctx);
        } else {
            self.sweep(ctx);
        }
        let changing = self.services.values().any(ServiceState::is_changing);
        if self.copies.begin_tick(ctx, &self.cluster, changing) {
            for (service, catalog) in ctx.state.catalogs() {
                let copies = self.copies.entry(service);
                let ordered = copies.step(ctx, &self.cluster, service, catalog, &mut self.effects);
                self.outdated.extend(ordered);
            }
        }
    }

    fn recover_if_due(&mut self, ctx: Context<'_>) {
        if self
            .recovery_proposed_at
            .is_none_or(|at| ctx.now.since(at) >= RETRY_AFTER)
            && let Some(command) = self.cluster.witnesses.decision(ctx)
        {
            self.recovery_proposed_at = Some(ctx.now);
            self.effects.propose(Proposal::Recovery, command);
        }
    }

    /// Compares all members, services and reports with the replicated state.
    fn sweep(&mut self, ctx: Context<'_>) {
        let size = ctx
            .state
            .nodes()
            .len()
            .saturating_add(ctx.state.services().len());
        self.ticks_until_sweep = (size / SWEPT_PER_TICK).min(TICKS_UNSWEPT_MAX);
        self.cluster.witnesses.sweep(ctx);
        self.cluster.old_agents.sweep(ctx.now);
        self.recover_if_due(ctx);
        self.cluster.note_epochs(ctx);
        self.cluster.members.retain(ctx);
        self.cluster.on_tick(ctx);
        self.services
            .retain(|name, _| View::of(ctx, &self.cluster, name).is_some());
        for service in ctx.state.services().keys() {
            self.step(ctx, service, |_, _, _| {});
        }
        self.reports.on_tick(ctx, &self.cluster, &mut self.effects);
        let release = self.patched.release(ctx, &self.cluster);
        if let Some(command) = self
            .cluster
            .dismissal(ctx)
            .or_else(|| self.cluster.ineligible(ctx))
            .or(release)
            && !self.effects.is_handling_absence()
        {
            self.effects.propose(Proposal::Absence, command);
        }
    }

    /// Steps the services that cannot wait for a sweep: the busy ones, and those with a silent
    /// primary.
    fn step_urgent(&mut self, ctx: Context<'_>) {
        if self.cluster.suspects(ctx).any(|known| !known.lost) {
            self.cluster.on_tick(ctx);
        }
        self.on_applied(ctx);
        let mut services = Vec::new();
        for known in self.cluster.suspects(ctx) {
            let claimed = known
                .beat
                .statuses
                .iter()
                .filter(|status| status.primary_state.writes_in().is_some());
            let assignments = claimed.filter_map(|status| ctx.state.assignment(&status.service));
            let unmoved = assignments.filter(|assignment| assignment.primary == Some(known.member));
            services.extend(unmoved.map(|assignment| assignment.service.clone()));
        }
        for service in services {
            self.step(ctx, &service, |_, _, _| {});
        }
    }

    /// Steps the services that wait for the log. Otherwise they would continue only at the next
    /// tick.
    fn on_applied(&mut self, ctx: Context<'_>) {
        let busy = self.services.iter().filter(|(_, state)| state.is_busy());
        let busy: Vec<ServiceName> = busy.map(|(name, _)| name.clone()).collect();
        for service in busy {
            self.step(ctx, &service, |_, _, _| {});
        }
    }

    /// The mark of this leader's latest grant, without a signature.
    fn latest_mark(&self, ctx: Context<'_>) -> HighWaterMark {
        HighWaterMark {
            grant: self.effects.latest_number(),
            ..ctx.high_water_mark(self.cluster.term)
        }
    }

    fn on_heartbeat(
        &mut self,
        ctx: Context<'_>,
        via: ServerId,
        member: Member,
        mut beat: Heartbeat,
    ) {
        if self.cluster.old_agents.refuses(ctx, member.node, &beat) {
            return;
        }
        let (session, sequence) = (beat.session, beat.sequence);
        let own = self.latest_mark(ctx);
        let witnesses = &mut self.cluster.witnesses;
        witnesses.hear(ctx, member.node, &beat, own);
        // The agent either lies or ignores this leader. In both cases it is no better than a silent
        // one.
        if !matches!(
            witnesses.of(member.node),
            None | Some(AgentEvidence::SetBack(_))
        ) {
            return;
        }
        let may_answer = witnesses.may_answer(ctx, member.node, &beat);
        if beat.high_water_mark.ballot() != own.ballot() {
            // The terms of another era say nothing about this leader's grants.
            beat.heard = (0, 0);
            // The restored log may lack the agent's incarnation, but needs its promise all the
            // same.
            if may_answer && ctx.state.awaits_agents() && ctx.state.believes(member.node) {
                let grant = self.empty_grant(ctx, member, session, sequence);
                self.effects.grant(via, grant);
            }
        }
        match self.cluster.on_heartbeat(ctx, via, member, beat) {
            Taken::News => {}
            Taken::Late
                if self
                    .cluster
                    .members
                    .reroute(member, via, (session, sequence)) =>
            {
                return self.grant(ctx, member.node, &[]);
            }
            Taken::Late => return,
            Taken::Double => return self.cluster.members.double(ctx.now, member),
            // A heartbeat that confirms this grant was sent after the grant. That proves that the
            // sender is alive.
            Taken::Unproven if !may_answer => return,
            Taken::Unproven => {
                let grant = self.empty_grant(ctx, member, session, sequence);
                let id = (grant.high_water_mark.term, grant.number);
                self.cluster.members.ask(member, session, id);
                return self.effects.grant(via, grant);
            }
        }
        let known = self.cluster.members.get(member.node);
        let services = known.map(MemberState::urgent_services).unwrap_or_default();
        for service in &services {
            self.step(ctx, service, |state, view, _| {
                state.on_heartbeat(view, member)
            });
        }
        let (cluster, effects) = (&self.cluster, &mut self.effects);
        if let Some(known) = cluster.members.get(member.node) {
            self.reports.on_heartbeat(ctx, cluster, known, effects);
            self.copies.on_heartbeat(ctx, known, effects);
        }
        self.outdated.remove(&member.node);
        self.grant(ctx, member.node, &services);
    }

    fn on_request(&mut self, ctx: Context<'_>, ask: u64, request: OperatorRequest) {
        let service = request.service().clone();
        let begun = self.step(ctx, &service, |state, view, effects| {
            state.on_request(view, ask, request, effects)
        });
        if let Err(blocker) = begun.unwrap_or(Err(Blocker::NotThatKind { service })) {
            self.effects.answer(ask, Err(blocker));
        }
    }

    fn on_outcome(&mut self, ctx: Context<'_>, proposal: u64, outcome: Option<Outcome>) {
        match self.effects.settle(proposal) {
            None | Some(Proposal::Recovery | Proposal::Absence) => {}
            Some(Proposal::Service(service)) => {
                self.step(ctx, &service, |state, _, _| {
                    state.on_outcome(proposal, outcome.as_ref());
                });
            }
            Some(Proposal::Reports(instances)) => self.reports.on_outcome(&instances),
            Some(Proposal::Proxies(node)) => self.reports.on_proxies_outcome(node),
            Some(Proposal::Receipt(service)) => self.reports.on_receipt_outcome(&service),
            Some(Proposal::Copies(service, purpose)) => {
                if let Some(copies) = self.copies.get_mut(&service) {
                    copies.on_outcome(ctx, purpose, outcome);
                }
            }
        }
    }

    /// Gives a service an event, and lets the service decide. None if its kind has no primary.
    fn step<T>(
        &mut self,
        ctx: Context<'_>,
        service: &ServiceName,
        event: impl FnOnce(&mut ServiceState, &View<'_>, &mut Effects) -> T,
    ) -> Option<T> {
        let view = View::of(ctx, &self.cluster, service)?;
        let state = state_of(&mut self.services, &view);
        let result = event(state, &view, &mut self.effects);
        self.outdated.extend(state.step(&view, &mut self.effects));
        Some(result)
    }

    /// Answers a node's latest heartbeat with one grant that covers all its instances. `stepped` is
    /// the sorted list of the services that have just computed their directives.
    fn grant(&mut self, ctx: Context<'_>, node: NodeId, stepped: &[ServiceName]) {
        let known = self.cluster.members.get(node);
        let Some(known) =
            known.filter(|known| self.cluster.witnesses.may_answer(ctx, node, &known.beat))
        else {
            return;
        };
        let (member, via) = (known.member, known.via);
        let (lease, heartbeat) = if ctx.is_fast(node) {
            (ctx.tempo(true).0, known.intervals(ctx).1)
        } else if known.beat.high_water_mark.ballot()
            != ctx.high_water_mark(self.cluster.term).ballot()
            || known.of_lost_services(ctx).next().is_some()
        {
            // The primary of a lost service lives on pledges, and at the slow pace these would run
            // out. An agent names such services only once it has heard of this era.
            ctx.tempo(true)
        } else {
            ctx.tempo(false)
        };
        let mut grant = self.empty_grant(ctx, member, known.beat.session, known.beat.sequence);
        let may_grant = self.cluster.lease.may_grant(ctx);
        grant.lease = if may_grant { lease } else { Millis(0) };
        grant.heartbeat = heartbeat;
        for service in ctx.state.services_on(node) {
            if let Some(view) = View::of(ctx, &self.cluster, service) {
                let state = state_of(&mut self.services, &view);
                if stepped.binary_search(service).is_err() {
                    state.refresh(&view, member);
                }
                grant.directives.extend(
                    state
                        .issue(&view, member)
                        .map(|directive| signed(ctx, directive)),
                );
            } else {
                let copies = self.copies.get(service).filter(|_| may_grant);
                grant.directives.push(Directive {
                    orders: copies
                        .map(|copies| copies.orders_for(node))
                        .unwrap_or_default(),
                    ..Directive::plain(service, Epoch(0), DesiredRole::Peer)
                });
            }
        }
        if may_grant && let Some(known) = self.cluster.members.member_mut(member) {
            known.round_trip.granted(ctx.now, &grant);
        }
        self.effects.grant(via, grant);
    }

    /// A grant without a lease and without directives.
    fn empty_grant(
        &mut self,
        ctx: Context<'_>,
        member: Member,
        session: u64,
        answers: u64,
    ) -> Grant {
        let (automation, node) = (ctx.automation(), ctx.state.nodes().get(&member.node));
        let mut mark = ctx.high_water_mark(self.cluster.term);
        mark.grant = self.effects.next_number();
        mark.signature = ctx.sign(&mark.statement(member.node));
        Grant {
            server: ctx.server.server,
            high_water_mark: mark,
            number: mark.grant,
            member,
            session,
            answers,
            lease: Millis(0),
            heartbeat: automation.fast_heartbeat,
            drift_permille: automation.drift_permille,
            control_loss: automation.control_loss,
            pledge_max: ctx.state.longest_lease_on(member.node),
            lifecycle: node.map_or(Lifecycle::Removed, |node| node.lifecycle),
            directives: Vec::new(),
        }
    }
}

fn signed(ctx: Context<'_>, mut directive: Directive) -> Directive {
    if let Some(record) = &mut directive.membership_record {
        record.signature = ctx.sign(&record.statement(&directive.service));
    }
    directive
}

fn state_of<'a>(services: &'a mut Services, view: &View<'_>) -> &'a mut ServiceState {
    let entry = services.entry(view.name.clone());
    entry.or_insert_with(|| ServiceState::inherit(view))
}
