//! Chooses the verb of the operator's program for a goal, and checks what the program shows
//! afterwards.

use std::fmt;

use tenure_core::failover::store::{
    Aspect, Attempt, Goal, Next, Observation, Observed, PrimaryGoal, Proof, StepKind,
};

/// What the program has said.
pub(in crate::driver) struct Facts {
    /// What the latest verb has answered. None before the verb.
    pub(super) answer: Option<Proof>,
    /// What `observe` shows. None before a verb other than `promote`.
    pub(super) seen: Option<Observation>,
}

/// One call of the program. `docs/guides/command.md` says what each must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::driver) struct Verb {
    pub(super) name: &'static str,
    pub(super) environment: Vec<(&'static str, String)>,
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "running the driver script's verb `{}`", self.name)
    }
}

pub(super) fn plan(facts: &Facts, goal: &Goal, attempt: &Attempt<Verb>) -> Next<Verb> {
    let verb = verb(goal, attempt.aspect);
    match (&facts.answer, &facts.seen) {
        (None, _) => Next::step(StepKind::Role, verb),
        (Some(_), Some(seen)) if attempt.aspect == Aspect::Role && contradicts(seen.role, goal) => {
            Next::NotYet(format!(
                "the driver script's verb `{}` succeeded, but `observe` does not show the new role. If this lasts, \
             check both verbs in the script",
                verb.name
            ))
        }
        (Some(answer), _) => Next::Reached(answer.clone()),
    }
}

fn verb(goal: &Goal, aspect: Aspect) -> Verb {
    let (name, environment) = match (goal, aspect) {
        (_, Aspect::Position) => ("measure", Vec::new()),
        (Goal::Primary(goal), Aspect::Role) => (
            "promote",
            vec![
                ("TENURE_EPOCH", goal.epoch.to_string()),
                ("TENURE_WRITE_ACKS", goal.acks.replicas().to_string()),
                ("TENURE_MEMBERS", members(goal)),
            ],
        ),
        (Goal::Primary(goal), Aspect::Pause) => match goal.pause {
            Some(pause) => ("quiesce", vec![("TENURE_LASTING_MS", pause.0.to_string())]),
            None => ("resume", Vec::new()),
        },
        (Goal::Primary(goal), Aspect::Members) => {
            ("permit", vec![("TENURE_MEMBERS", members(goal))])
        }
        (Goal::Replica { epoch, primary, .. }, _) => (
            "follow",
            vec![
                ("TENURE_EPOCH", epoch.to_string()),
                ("TENURE_PRIMARY", primary.to_string()),
            ],
        ),
        (Goal::Idle, _) => ("detach", Vec::new()),
    };
    Verb { name, environment }
}

fn members(goal: &PrimaryGoal) -> String {
    let members = goal.members.iter();
    let pairs: Vec<String> = members.map(|(node, at)| format!("{node}={at}")).collect();
    pairs.join(" ")
}

/// Whether an observed role shows that a goal is not reached.
fn contradicts(role: Observed, goal: &Goal) -> bool {
    match goal {
        Goal::Primary(_) => role != Observed::Writable,
        Goal::Replica { .. } => !matches!(role, Observed::Following { .. }),
        Goal::Idle => role == Observed::Following { linked: true },
    }
}
