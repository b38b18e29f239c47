//! Records a transcript: the actions of all nodes and servers, in order.

use super::World;
use std::fmt::Write as _;
use tenure_core::failover::store::{Aspect, FenceKind, Goal, Proof, RequestError, StoreRequest};
use tenure_core::records::{InstanceRole, Receipt};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Epoch, Moment, Position};

/// One line. Consecutive equal lines of one actor are merged.
#[derive(Clone)]
struct Line {
    at: Moment,
    who: String,
    what: String,
    times: u64,
}

/// The transcript so far.
#[derive(Clone, Default)]
pub struct Narration {
    /// None until the recording starts.
    since: Option<Moment>,
    lines: Vec<Line>,
    /// By node, the last recorded epoch in which it may take writes.
    permitted: Vec<Option<Epoch>>,
}

impl Narration {
    /// The lines, with milliseconds since the first.
    pub fn text(&self) -> String {
        let since = self.since.unwrap_or_default();
        let mut text = String::new();
        for line in &self.lines {
            let at = line.at.since(since).0;
            let _ = write!(text, "{at:7}  {:<4} {}", line.who, line.what);
            if line.times > 1 {
                let _ = write!(text, " ({} times)", line.times);
            }
            text.push('\n');
        }
        text
    }
}

impl World {
    /// Starts the recording.
    pub fn listen(&mut self) {
        self.narration.since = Some(self.now);
        self.narration.permitted = self.node_ids().map(|node| self.believes(node, 0)).collect();
    }

    /// Adds a line to the transcript, if the recording has started.
    pub fn tell(&mut self, who: &str, what: &str) {
        if self.narration.since.is_none() {
            return;
        }
        let lines = &mut self.narration.lines;
        let last = lines.iter_mut().rev().find(|line| line.who == who);
        if let Some(last) = last
            && last.what == what
        {
            last.times += 1;
            return;
        }
        lines.push(Line {
            at: self.now,
            who: who.to_owned(),
            what: what.to_owned(),
            times: 1,
        });
    }

    /// Records the end of a request.
    pub(super) fn tell_request(
        &mut self,
        node: u64,
        request: &StoreRequest,
        outcome: &Result<Proof, RequestError>,
    ) {
        if self.narration.since.is_none() {
            return;
        }
        let Some(asked) = words(request) else {
            return;
        };
        let came = match outcome {
            Err(RequestError::Unknown(why) | RequestError::NotYet(why)) => why.to_string(),
            Err(RequestError::Refused(why)) => format!("fails: {why}"),
            Ok(proof) => shown(request, proof),
        };
        self.tell(&format!("n{node}"), &format!("{asked}: {came}"));
    }

    /// Records each change in which node may take writes.
    pub(super) fn tell_permitted(&mut self) {
        if self.narration.since.is_none() {
            return;
        }
        for node in self.node_ids() {
            let now = self.believes(node, 0);
            let index = usize::try_from(node).expect("in range") - 1;
            if std::mem::replace(&mut self.narration.permitted[index], now) == now {
                continue;
            }
            let what = match now {
                Some(epoch) => format!("MAY TAKE WRITES in epoch {epoch}"),
                None => "may no longer take writes".to_owned(),
            };
            self.tell(&format!("n{node}"), &what);
        }
    }

    pub(super) fn tell_entry(&mut self, command: &Command, outcome: &Outcome) {
        if self.narration.since.is_none() {
            return;
        }
        let rejected = match outcome {
            Outcome::Done(_) | Outcome::Answered { .. } => String::new(),
            Outcome::Rejected(reject) => format!("rejected, {reject}: "),
        };
        for what in sentences(command) {
            self.tell("log", &format!("{rejected}{what}"));
        }
    }

    /// The receipt of the first service's present epoch, as `tenure history` has it.
    pub fn tell_receipt(&mut self) {
        let Receipt {
            epoch,
            to,
            account,
            returned,
            ..
        } = self.receipt();
        let mut lines = vec![
            format!(
                "receipt of epoch {epoch}: n{} is primary, {}",
                to.node, account.cause
            ),
            format!("fence: {}", account.fence),
            format!("{}", account.completeness),
        ];
        lines.extend(
            account
                .evidence
                .iter()
                .map(|evidence| format!("seen: {evidence}")),
        );
        lines.extend(
            account
                .considered
                .iter()
                .map(|candidate| format!("n{}: {}", candidate.node, account.outcome_of(candidate))),
        );
        let steps = account
            .timeline
            .iter()
            .map(|(phase, at)| format!("{phase} {} ms", at.0));
        lines.push(steps.collect::<Vec<_>>().join(", "));
        if let Some(returned) = &returned {
            lines.push(format!("the old primary: {returned}"));
        }
        for line in lines {
            self.tell("=", &line);
        }
    }
}

/// None for the routine requests that every instance gets all the time.
fn words(request: &StoreRequest) -> Option<String> {
    Some(match request {
        StoreRequest::Fence(FenceKind::Switchover) => "fence, replicas stay attached".to_owned(),
        StoreRequest::Fence(FenceKind::Full) => "fence".to_owned(),
        StoreRequest::Rebuild(_) => "give up all data".to_owned(),
        StoreRequest::Restart => "restart".to_owned(),
        StoreRequest::Verify => "verify".to_owned(),
        StoreRequest::Probe(primary) => format!("does {primary} answer"),
        StoreRequest::Reach { goal, aspect } => match (goal, aspect) {
            (_, Aspect::Members | Aspect::Position) => return None,
            (Goal::Primary(goal), Aspect::Role) => format!("promote in epoch {}", goal.epoch),
            (Goal::Primary(goal), Aspect::Pause) => match goal.pause {
                Some(lasting) => format!("hold writes back for {lasting} at most"),
                None => "take writes again".to_owned(),
            },
            (Goal::Replica { primary, .. }, _) => format!("follow {primary}"),
            (Goal::Idle, _) => "detach".to_owned(),
        },
    })
}

/// The part of a proof on which the leader relies.
fn shown(request: &StoreRequest, proof: &Proof) -> String {
    let is_following = matches!(
        request,
        StoreRequest::Reach {
            goal: Goal::Replica { .. },
            ..
        }
    );
    match (proof.sees_primary, &proof.rejoin, &proof.position) {
        (Some(true), _, _) => "it answers".to_owned(),
        (Some(false), _, _) => "no answer".to_owned(),
        (None, Some((rejoin, _)), _) => format!("it {rejoin}"),
        (
            None,
            None,
            Position::Known {
                history, offset, ..
            },
        ) if !is_following && !request.needs_lease() => {
            format!("at {history}:{offset}")
        }
        (None, None, _) => "done".to_owned(),
    }
}

/// Describes a log entry for the transcript.
fn sentences(command: &Command) -> Vec<String> {
    if let Command::Batch(all) = command {
        return all.iter().flat_map(sentences).collect();
    }
    vec![sentence(command)]
}

fn sentence(command: &Command) -> String {
    if let Command::Promote {
        to,
        members,
        succeeds,
        account,
        ..
    } = command
    {
        let (in_sync, syncing) = (names(&members.in_sync), names(&members.syncing));
        return format!(
            "PROMOTE n{} after epoch {succeeds} ({}); in sync: {in_sync}; syncing: {syncing}",
            to.node, account.cause
        );
    }
    if let Command::SetMembers { members, .. } = command {
        let (in_sync, syncing) = (names(&members.in_sync), names(&members.syncing));
        return format!(
            "members: in sync {in_sync}; syncing {syncing}; acks {}",
            members.acks
        );
    }
    if let Command::ReportInstance { member, report, .. } = command {
        let role = match report.role {
            None => "no role".to_owned(),
            Some((InstanceRole::Primary, epoch)) => format!("primary in epoch {epoch}: serves"),
            Some((role, epoch)) => format!("{role} in epoch {epoch}"),
        };
        return format!("n{} is {}, {role}", member.node, report.health);
    }
    if let Command::NoteReturn { returned, .. } = command {
        return format!("in the receipt: the old primary {returned}");
    }
    let shown = format!("{command:?}");
    let kind = shown.split([' ', '{', '(']).next().unwrap_or_default();
    kind.to_owned()
}

fn names(nodes: &std::collections::BTreeSet<tenure_core::values::NodeId>) -> String {
    let all: Vec<String> = nodes.iter().map(|node| format!("n{node}")).collect();
    if all.is_empty() {
        "nobody".to_owned()
    } else {
        all.join(" ")
    }
}
