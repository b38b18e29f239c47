//! What the agent knows when it chooses a step: what it has just read, and its notes. `memory`
//! makes these values, and `plan` sees nothing else. Nothing here reads a clock or a socket.

pub(crate) mod account;
pub(crate) mod acks;
pub(crate) mod answers;
pub(crate) mod history;
pub(crate) mod info;
pub(crate) mod members;
pub(crate) mod notes;
pub(crate) mod received;
pub(crate) mod status;
pub(crate) mod synced;
pub(crate) mod tail;

use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::process::StartFacts;
use tenure_agent::driver::settings::OnDiverged;
use tenure_core::failover::store::{Observation, Observed};
use tenure_core::values::{Endpoint, Epoch, Position};

use account::PREFIX;
use info::{HistoryPosition, Replication};
use members::{Admission, Attachments, Members};
use notes::{Followed, Fork, Notes, Role};
use status::Status;
use tail::{DataMatch, DataPair, SaveOutcome};

/// `min-replicas-to-write` of a fenced instance: the largest number that Redis takes.
pub(crate) const FENCED: &str = "2147483647";
/// An address where nothing listens, on any machine. A replica of it follows no primary and keeps
/// its data and position.
pub(crate) const NOWHERE: (&str, u16) = ("127.0.0.1", 1);
/// The login of a replica whose link is up. No primary has such an account.
pub(crate) const CLOSED: &str = "tenure-closed";
/// The prefix of every probe key.
pub(crate) const KEY_PREFIX: &str = "tenure:probe:";

/// Why the agent has paused the instance. These pauses keep writers from seeing an error while the
/// role moves. Redis does not show a pause.
///
/// Redis checks `min-replicas-to-write` before it looks at a pause. So the agent turns that check
/// off during these pauses, and turns it on again before it ends them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// A new primary waits for the replicas that a write needs. `min-replicas-to-write` is 0.
    WaitingForReplicas,
    /// The same at an adopted primary that had to cut its links. Its replicas need longer, because
    /// the leader has not told their agents to attach them yet.
    Adoption,
    /// The orderly fence of a former primary. It shows the fence's number, but
    /// `min-replicas-max-lag` is 0.
    SwitchoverFence,
}

impl Pause {
    pub(crate) fn waits_for_replicas(self) -> bool {
        matches!(self, Self::WaitingForReplicas | Self::Adoption)
    }

    /// After this time the agent lets Redis refuse writes.
    pub(crate) fn time_limit(self) -> Duration {
        match self {
            Self::WaitingForReplicas => Duration::from_millis(500),
            Self::Adoption => Duration::from_secs(3),
            Self::SwitchoverFence => Duration::from_secs(1),
        }
    }
}

/// A pause that the agent has begun and not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Paused {
    pub(crate) pause: Pause,
    pub(crate) lasted: Duration,
}

impl Paused {
    pub(crate) fn is_overdue(self) -> bool {
        self.lasted >= self.pause.time_limit()
    }
}

/// How the instance will start if it is started without its agent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Restart {
    /// It takes no writes until its agent promotes it.
    Fenced,
    /// It may take writes at once. The trial of the fence says why.
    Unfenced,
    /// The agent has not read the file yet.
    #[default]
    Unknown,
}

impl Restart {
    /// The value of the instance's attribute `restart`.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Fenced => "fenced",
            Self::Unfenced => "unfenced",
            Self::Unknown => "unknown",
        }
    }
}

/// Whether the fence would outlast a restart, and what may help if not.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ConfigFile {
    pub(crate) restart: Restart,
    /// Whether the fence may be missing, and the agent has not just failed to add it.
    pub(crate) is_edit_due: bool,
}

/// A higher `maxclients` that would leave connections for replicas and the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MoreClients {
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// What the periodic checks have to tell an operator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Warnings {
    /// About applications whose writes wait for no replica.
    pub(crate) bypass: Option<String>,
    pub(crate) tls: Option<String>,
    pub(crate) general: Vec<String>,
}

/// What only an observation reads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Chores {
    pub(crate) file: ConfigFile,
    /// Set while few connections are free.
    pub(crate) more_clients: Option<MoreClients>,
    /// Whether this is a former primary whose clients have not left for the new one.
    pub(crate) has_old_clients: bool,
    /// The members, while the agent may begin to help those that are not attached.
    pub(crate) members_to_help: Members,
    /// The former primary, if the latest attempt to fence it has failed and the next one is due.
    pub(crate) to_depose: Option<Endpoint>,
    /// How fast the replication stream has flowed lately.
    pub(crate) bytes_per_second: u64,
    /// Whether the link is up, but does not deliver what the primary has.
    pub(crate) is_link_dead: bool,
    pub(crate) probe: ProbeStatus,
    pub(crate) warnings: Warnings,
}

/// What a primary says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Primary {
    pub(crate) run: String,
    pub(crate) replication: Replication,
    /// The user with which this instance logs in there. None until the primary's agent has made an
    /// account.
    pub(crate) user: Option<String>,
    pub(crate) version: String,
    pub(crate) keys: u64,
    /// Whether a full resync makes it save its data to its disk, and its latest save has failed.
    pub(crate) lacks_working_save: bool,
}

impl Primary {
    pub(crate) fn followed(&self, epoch: Epoch, primary: &Endpoint) -> Followed {
        Followed {
            epoch,
            primary: primary.clone(),
            run: self.run.clone(),
        }
    }
}

/// The operator's settings that steps depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlanSettings {
    /// Where the agent reaches the instance, and where everybody else does.
    pub(crate) endpoint: Endpoint,
    pub(crate) announced: (String, u16),
    /// The one user of all replicas. None if each has its own account.
    pub(crate) shared_user: Option<String>,
    pub(crate) max_lag_s: u64,
    pub(crate) link_within: Duration,
    pub(crate) on_diverged: OnDiverged,
    pub(crate) save_dir: String,
}

/// What a reading has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Found {
    Running(Box<Facts>),
    /// The process has exited. Only an observation finds this.
    Stopped(StartFacts, Box<Observation>),
    /// The instance cannot be read, and this is all that is known of it. Only an observation finds
    /// this.
    Unanswered(Box<Observation>),
}

impl Found {
    /// The facts, if the instance has answered.
    pub(crate) fn running(&self) -> Option<&Facts> {
        match self {
            Self::Running(facts) => Some(facts),
            Self::Stopped(..) | Self::Unanswered(_) => None,
        }
    }
}

/// The facts of an instance that answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) own: Status,
    /// Read after `own`. None if the goal does not need it.
    pub(crate) primary: Option<Primary>,
    /// Read before `own`, so that its position covers all that a replica outside this list has
    /// acknowledged.
    pub(crate) attachments: Option<Attachments>,
    /// The save of the writes beyond a fork.
    pub(crate) saving: LongStepState<Fork, SaveOutcome>,
    pub(crate) comparing: LongStepState<DataPair, DataMatch>,
    /// The free bytes in `save_dir`. They are measured only if the instance may have writes of its
    /// own.
    pub(crate) free_space: Option<u64>,
    /// How long a failed save of Redis has kept the agent from asking for another one.
    pub(crate) save_avoided_for: Duration,
    /// Whether several full resyncs have failed in a row, and the pause before the next is not
    /// over.
    pub(crate) is_resync_paused: bool,
    pub(crate) notes: Notes,
    pub(crate) settings: PlanSettings,
    pub(crate) is_managed: bool,
    /// Whether the process was restarted, and is not fenced yet.
    pub(crate) is_fence_due: bool,
    pub(crate) paused: Option<Paused>,
    pub(crate) chores: Chores,
}

impl Facts {
    pub(crate) fn position(&self) -> Position {
        let own = &self.own;
        let replication = &own.replication;
        if own.persistence.loading {
            return Position::Unknown;
        }
        let has_history = replication.track.offset > 1 || replication.backlog_from.is_some();
        if own.keys == 0 && !has_history && self.role() != Observed::Writable {
            return Position::Empty;
        }
        match self.replicated_position() {
            // An append-only file has no replication id. After a restart its data begin a history
            // of their own.
            Position::Unknown if replication.is_at_start && own.keys > 0 => {
                let track = HistoryPosition {
                    offset: 0,
                    ..replication.track.clone()
                };
                track.position()
            }
            position @ (Position::Unknown | Position::Empty | Position::Known { .. }) => position,
        }
    }

    /// The position by the state of replication alone.
    pub(crate) fn replicated_position(&self) -> Position {
        self.own
            .replication
            .position(self.notes.as_primary().is_some())
    }

    /// The role that the instance shows. A former primary that is a replica of nowhere counts as
    /// fenced.
    pub(crate) fn role(&self) -> Observed {
        match &self.own.replication.upstream {
            Some(upstream) if upstream.is_nowhere() && self.notes.as_primary().is_some() => {
                Observed::Fenced
            }
            Some(upstream) => Observed::Following {
                linked: upstream.linked,
            },
            None if self.own.is_fenced() => Observed::Fenced,
            None => Observed::Writable,
        }
    }

    /// How the histories compare with those of a primary. None if they have nothing in common, or
    /// if the instance's data belong to no history.
    pub(crate) fn compared_with(&self, theirs: &Primary) -> Option<history::Comparison> {
        self.replicated_position().history()?;
        history::compare(&self.own.replication.track, &theirs.replication.track)
    }

    /// Whether an attach to this primary replaces all data.
    pub(crate) fn needs_full_resync(&self, theirs: &Primary) -> bool {
        let own = &self.own.replication.track;
        // `PSYNC` offers only the present replication id, so a common earlier one does not help.
        let may_continue = history::reach(&theirs.replication.track, &own.history)
            .is_some_and(|end| own.offset <= end)
            && theirs.replication.has_backlog_after(own.offset);
        !may_continue || self.notes.rebuild.is_some()
    }

    pub(crate) fn takes_writes(&self) -> bool {
        self.own.takes_writes()
    }

    /// Whether a promotion leaves the instance without the replicas that its writes need.
    pub(crate) fn would_await_replicas(&self, acks: u32) -> bool {
        acks > 0 && self.own.replication.upstream.is_some()
    }

    /// After a restart, a replica looks like a primary, because it follows nothing. Its last role
    /// tells the difference.
    pub(crate) fn was_primary(&self) -> bool {
        match self.notes.role {
            Some(role) => role != Role::Replica,
            None => self.own.replication.upstream.is_none(),
        }
    }

    /// The primary that a promotion of this instance replaces, if the instance has followed one.
    pub(crate) fn former_primary(&self) -> Option<&Endpoint> {
        self.own.replication.upstream.as_ref()?;
        Some(&self.notes.followed.as_ref()?.primary)
    }

    /// Notes that these facts have proven the instance to follow this primary.
    pub(crate) fn note_following(&self, notes: &mut Notes, epoch: Epoch, primary: &Endpoint) {
        notes.rejoin = Default::default();
        if !notes.follows(epoch, primary) {
            // Without the primary's run id the agent could not notice later that the primary was
            // restarted.
            notes.followed = self
                .primary
                .as_ref()
                .map(|status| status.followed(epoch, primary));
        }
        if self.own.is_linked() {
            notes.note_link(&self.own);
        }
    }

    /// How many replicas a write needs once this pause has ended. None if the instance must refuse
    /// every write then.
    pub(crate) fn replicas_after(&self, pause: Pause) -> Option<u32> {
        let (_, acks) = self.notes.as_primary()?;
        // An operator, or the agent of a successor, may have fenced the instance during the pause.
        (pause.waits_for_replicas() && !self.own.is_fenced()).then_some(acks)
    }

    pub(crate) fn is_waiting_for_replicas(&self) -> bool {
        self.paused
            .is_some_and(|paused| paused.pause.waits_for_replicas())
    }

    /// Whether an admission cuts all links that an operator has set up, at an adopted primary whose
    /// writes need them. That happens if a replica connects from another address than its
    /// endpoint's.
    pub(crate) fn would_lose_adopted_links(&self, admission: &Admission) -> bool {
        let (Some((Epoch(1), acks @ 1..)), Some(now)) =
            (self.notes.as_primary(), &self.attachments)
        else {
            return false;
        };
        let is_open = self.is_waiting_for_replicas()
            || self.own.get("min-replicas-to-write") == acks.to_string();
        is_open
            && !admission.accounts.is_empty()
            && !now.connections.is_empty()
            && now
                .connections
                .iter()
                .all(|client| client.is_by_hand() && admission.kill.contains(&client.id))
    }

    pub(crate) fn is_in_switchover_fence(&self) -> bool {
        self.paused
            .is_some_and(|paused| paused.pause == Pause::SwitchoverFence && !paused.is_overdue())
    }

    /// Whether the instance refuses or pauses every write, also as a primary.
    pub(crate) fn refuses_writes(&self) -> bool {
        let own = &self.own;
        own.is_fenced()
            && (own.get("min-replicas-max-lag") != "0" || self.is_in_switchover_fence())
            && own.get("replica-read-only") == "yes"
    }

    /// Whether the instance follows this primary with a login from its agent, and its link is up or
    /// coming up.
    pub(crate) fn is_attached_to(&self, primary: &Endpoint) -> bool {
        let upstream = self.own.replication.upstream.as_ref();
        // A replica that an operator attached has another login. It has to attach again with its
        // own account.
        let user = self.own.get("masteruser");
        let is_open =
            user.starts_with(PREFIX) || self.settings.shared_user.as_deref() == Some(user);
        upstream.is_some_and(|upstream| {
            (upstream.host.clone(), upstream.port) == host_and_port(primary)
        }) && match self.own.link.as_str() {
            "connect" => false,
            "connected" | "sync" => is_open || user == CLOSED,
            // With the closed login, the primary will refuse this attempt.
            _ => is_open,
        }
    }
}
