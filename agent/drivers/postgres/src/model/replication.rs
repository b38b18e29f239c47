//! What the servers do without a step: they start, stream, replay, and end their recovery.
//!
//! The world counts the acknowledgements of every replica that it has linked. So it gets only the
//! links whose names count, and the model itself moves the WAL of all others.

use std::rc::Rc;

use tenure_core::values::{Endpoint, Epoch, Millis, NodeId};
use tenure_world::store::{Process, common};
use tenure_world::world::{World, node_of};

use super::Cluster;
use super::server::{Phase, Server, Stream};
use crate::facts::snapshot::{Sender, Setting, Snapshot};

/// `wal_retrieve_retry_interval`.
const CONNECTS_EVERY: Millis = Millis(5_000);

impl Cluster {
    /// Deals with what the world has done to the stores since the model was called last.
    pub(super) fn catch_up(&mut self, world: &mut World) {
        for node in world.node_ids() {
            if !self.instances.contains_key(&node) {
                continue;
            }
            let may_start = self.restarts_crashed && world.node(node).kept.is_some();
            let store = world.store_at(self.at(node));
            (store.is_mute, store.is_broken) = (false, false);
            if std::mem::take(&mut store.needs_copy)
                && let Some(stream) = self.server_mut(node).receiver.stream.take()
            {
                let slots = &mut self.server_mut(stream.source).kept.slots;
                slots.insert(stream.slot, None);
            }
            if store.restarts != self.instances[&node].restarts {
                self.restarted(world, node);
            }
            let store = world.store_at(self.at(node));
            if store.process == Process::Gone && may_start {
                store.process = Process::Running;
                self.stop(world, node);
            } else if store.process == Process::Gone {
                self.server_mut(node).stop();
            } else if store.fenced {
                self.stop(world, node);
            }
        }
    }

    /// The world has started the server, which may have lost the end of its WAL or its whole disk.
    fn restarted(&mut self, world: &mut World, node: u64) {
        let (number, now) = (world.new_history(), world.now);
        let store = self.store(world, node);
        let instance = self.instance(node);
        instance.restarts = store.restarts;
        let server = &mut instance.server;
        if store.log.is_empty() {
            *server = Server::new(number, server.replay.takes);
        }
        if !server.is_damaged {
            server.start(number, &store.log, store.loads_until.max(now));
        }
    }

    /// Ends all processes. The world still takes the store for running, because it lets the agent
    /// repair only such a one.
    pub(super) fn stop(&mut self, world: &mut World, node: u64) {
        let store = world.store_at(self.at(node));
        store.have_synced();
        (store.writable, store.fenced, store.unseen) = (false, false, None);
        store.detach();
        store.cut_off();
        self.server_mut(node).stop();
    }

    /// A fast shutdown of a primary. Returns the index of its last record.
    pub(super) fn shut_down(&mut self, world: &mut World, node: u64) -> usize {
        let record = u64::MAX - world.new_history();
        world.store_at(self.at(node)).log.push(record);
        for standby in Vec::from_iter(self.streaming_from(node).map(|(standby, _)| standby)) {
            if self.is_intact(world, standby) && self.store(world, standby).lag < Millis(300) {
                self.receive_all(world, standby, node);
            }
        }
        self.store(world, node).log.len() - 1
    }

    pub(super) fn let_servers_work(&mut self, world: &mut World) {
        for node in world.node_ids() {
            if !self.instances.contains_key(&node) {
                continue;
            }
            self.let_jobs_work(world, node);
            if self.is_awake(world, node) {
                self.let_server_work(world, node);
            }
            self.stream(world, node);
        }
        for node in world.node_ids() {
            if self.instances.contains_key(&node) && self.store(world, node).writable {
                self.count_acks(world, node);
            }
        }
    }

    fn is_awake(&self, world: &World, node: u64) -> bool {
        world.runs(node)
            && self.store(world, node).process == Process::Running
            && self.server(node).phase != Phase::Stopped
    }

    /// Whether a program on one node can log in at the server of another.
    pub(super) fn reaches(&self, world: &World, node: u64, other: u64) -> bool {
        world.sees(self.at(node), &self.instances[&other].endpoint)
            && self.server(other).phase == Phase::Open
    }

    pub(super) fn let_server_work(&mut self, world: &mut World, node: u64) {
        let (store, now) = (self.store(world, node), world.now);
        let server = self.server_mut(node);
        server.replay(store, now);
        server.replay.consistent_at.take_if(|(index, record)| {
            store.log[..server.replay.reached].get(*index) == Some(record)
        });
        if matches!(server.phase, Phase::Starting(opens) if now >= opens)
            && server.replay.consistent_at.is_none()
        {
            server.phase = Phase::Open;
        }
        if server.phase == Phase::Open && now >= server.kept.checkpoint.next {
            server.make_checkpoint(&store.log, now);
        }
        if server.replay.reached == store.log.len()
            && let Some(epoch) = server.promotion.take()
        {
            self.end_recovery(world, node, epoch);
        }
    }

    fn end_recovery(&mut self, world: &mut World, node: u64, epoch: Epoch) {
        let (at, now) = (self.at(node), world.now);
        let before = self.store(world, node).log.len();
        world.promote_store(at, epoch, self.server(node).waits_for(now));
        if self.store(world, node).log.len() == before {
            world.broken(&format!("n{node} is promoted twice in epoch {epoch}"));
        }
        let server = self.server_mut(node);
        server.timelines.branch(epoch, &world.store_at(at).log);
        (server.has_signal, server.receiver.stream) = (false, None);
        self.count_acks(world, node);
    }

    fn streaming_from(&self, source: u64) -> impl Iterator<Item = (u64, &Stream)> {
        self.instances.iter().filter_map(move |(node, instance)| {
            let stream = instance.server.receiver.stream.as_ref()?;
            (stream.source == source).then_some((*node, stream))
        })
    }

    fn counts(&self, stream: &Stream) -> bool {
        let names = &self.server(stream.source).quorum.names;
        names.contains(&stream.name)
    }

    /// Makes the world's clients wait as the server's would, and checks promise 3.
    pub(super) fn count_acks(&self, world: &mut World, node: u64) {
        let instance = &self.instances[&node];
        let (waits_for, promised) = (instance.server.waits_for(world.now), instance.promised_acks);
        let counts = |standby: &u64| {
            let stream = self.server(*standby).receiver.stream.as_ref();
            stream.is_some_and(|stream| stream.source == node && self.counts(stream))
        };
        let store = world.store_at(self.at(node));
        store.acks_needed = waits_for as usize;
        store.acks.retain(|standby, _| counts(standby));
        store.acked_at.retain(|standby, _| counts(standby));
        if waits_for < promised {
            world.broken(&format!(
                "n{node} takes writes that wait for {waits_for} of {promised} standbys"
            ));
        }
    }

    fn is_intact(&self, world: &World, node: u64) -> bool {
        let Some(stream) = &self.server(node).receiver.stream else {
            return false;
        };
        let source = self.server(stream.source);
        self.is_awake(world, node)
            && !self.store(world, node).barred
            && stream.ends.is_none_or(|ends| world.now < ends)
            && source.process == stream.source_process
            && self.reaches(world, node, stream.source)
    }

    fn stream(&mut self, world: &mut World, node: u64) {
        if !self.is_intact(world, node) {
            self.server_mut(node).receiver.stream = self.connect(world, node);
        }
        let Some(stream) = &self.server(node).receiver.stream else {
            return world.store_at(self.at(node)).detach();
        };
        let (source, length) = (stream.source, self.store(world, node).log.len());
        let is_of_world = self.store(world, source).writable
            && (self.counts(stream) || self.server(source).quorum.count == 0);
        let slot = stream.slot.clone();
        self.server_mut(source)
            .kept
            .slots
            .insert(slot, Some(length));
        let store = world.store_at(self.at(node));
        if is_of_world && store.follows != Some(NodeId(source)) {
            store.follow(NodeId(source));
        } else if !is_of_world {
            store.detach();
            self.receive_all(world, node, source);
        }
        if !self.turns_to(world, node, source) {
            self.server_mut(node).receiver.stream = None;
            world.store_at(self.at(node)).detach();
        }
    }

    fn receive_all(&mut self, world: &mut World, node: u64, source: u64) {
        if self.turns_to(world, node, source) {
            let length = self.store(world, node).log.len();
            let new = self.store(world, source).log[length..].to_vec();
            world.store_at(self.at(node)).log.extend(new);
        }
    }

    /// Fetches the source's history files, and returns whether the standby can take its WAL.
    fn turns_to(&mut self, world: &World, node: u64, source: u64) -> bool {
        let (own, theirs) = (self.store(world, node), self.store(world, source));
        let latest = Rc::clone(self.server(source).timelines.of(&theirs.log));
        let target = &self.server(node).timelines.target;
        if !Rc::ptr_eq(target, &latest) && target.system == latest.system {
            let files = self.server(source).timelines.clone();
            let timelines = &mut self.server_mut(node).timelines;
            timelines.fetch(&files, latest.number(), own.log.len());
        }
        Rc::ptr_eq(&self.server(node).timelines.target, &latest)
            && common(own, theirs) == own.log.len()
    }

    /// A standby streams from whichever server its settings name, also from another standby.
    fn connect(&mut self, world: &World, node: u64) -> Option<Stream> {
        let (store, server) = (self.store(world, node), self.server(node));
        let is_due =
            world.now >= server.receiver.connects_at && server.replay.reached == store.log.len();
        if !is_due || store.writable || !self.is_awake(world, node) {
            return None;
        }
        let conninfo = &server.settings[&Setting::PrimaryConninfo];
        let value = |key| conninfo.split(' ').find_map(|pair| pair.strip_prefix(key));
        let source = node_of(&Endpoint::new(&format!("{}:1", value("host=")?)).unwrap()).0;
        let stream = Stream {
            source,
            source_process: self.server(source).process,
            name: value("application_name=")?.to_owned(),
            slot: server.settings[&Setting::PrimarySlotName].clone(),
            ends: None,
        };
        let may_log_in = server.passfile.is_some() && !store.barred;
        let is_accepted = may_log_in
            && self.reaches(world, node, source)
            && self.turns_to(world, node, source)
            && matches!(
                self.server(source).kept.slots.get(&stream.slot),
                Some(Some(_))
            )
            && self.server(source).kept.oldest <= store.log.len();
        let server = self.server_mut(node);
        server.receiver.has_asked = true;
        if !is_accepted {
            server.receiver.connects_at = world.now.after(CONNECTS_EVERY);
        }
        is_accepted.then_some(stream)
    }

    pub(super) fn snapshot(&self, world: &World, node: u64) -> Snapshot {
        let store = self.store(world, node);
        let sender = |(standby, stream): (u64, &Stream)| Sender {
            pid: u32::try_from(standby).unwrap(),
            name: stream.name.clone(),
            address: None,
            is_sending: true,
            counts: store.writable && self.counts(stream),
            is_standby: true,
            slot: Some(stream.slot.clone()),
        };
        let senders = self.streaming_from(node).map(sender).collect();
        self.server(node).snapshot(store, senders)
    }
}
