//! What the loop tells operators about its own steps, in the remark of an instance.

use super::Observation;
use super::wording;
use crate::records::Health;
use crate::values::Note;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the remark names a step that affected somebody, so that an operator can see it.
const NOTICE_FOR: Duration = Duration::from_secs(60);
/// How long it names a repair that has failed or was not tried. A store plans such a step again at
/// least once a second.
const PROBLEM_FOR: Duration = Duration::from_secs(3);

/// All times are those of [`LoopTime::elapsed`](super::LoopTime::elapsed).
#[derive(Debug, Clone, Default)]
pub(super) struct Remarks {
    /// The sentences on recent steps, each with its end.
    notices: BTreeMap<String, Duration>,
    /// The precondition at which the latest request has ended. The leader makes such an instance
    /// idle and asks again only much later, so a request to be idle does not clear this. Nor does a
    /// plan that waits before it gets to that step.
    unmet: Option<String>,
    /// By problem: why its repair has failed or was not tried.
    problems: BTreeMap<String, Unrepaired>,
    /// The sentences that the agent's log does not have yet.
    news: Vec<String>,
}

#[derive(Debug, Clone)]
struct Unrepaired {
    sentence: String,
    until: Duration,
}

impl Remarks {
    pub(super) fn notice(&mut self, sentence: String, now: Duration) {
        let earlier = self
            .notices
            .insert(sentence.clone(), now.saturating_add(NOTICE_FOR));
        if earlier.is_none() {
            self.news.push(sentence);
        }
    }

    pub(super) fn set_unmet(&mut self, unmet: Option<String>) {
        self.unmet = unmet;
    }

    pub(super) fn repaired(&mut self, problem: &str) {
        self.problems.remove(problem);
    }

    pub(super) fn unrepaired(&mut self, problem: String, why: &str, now: Duration) {
        let sentence = format!("{problem}: {why}");
        if !self.problems.contains_key(&problem) {
            self.news.push(sentence.clone());
        }
        let until = now.saturating_add(PROBLEM_FOR);
        self.problems
            .insert(problem, Unrepaired { sentence, until });
    }

    pub(super) fn take_news(&mut self) -> Vec<String> {
        std::mem::take(&mut self.news)
    }

    pub(super) fn add_to(&mut self, seen: &mut Observation, now: Duration) {
        // A store may have put the error of the request into its remark.
        let unmet = self.unmet.as_deref();
        let unsaid = unmet.filter(|unmet| !seen.note.as_str().contains(unmet));
        warn(seen, unsaid.map(wording::checked_again));

        self.problems.retain(|_, problem| now < problem.until);
        for problem in self.problems.values() {
            warn(seen, Some(problem.sentence.clone()));
        }

        self.notices.retain(|_, until| now < *until);
        if !self.notices.is_empty() {
            let own = Some(seen.note.as_str()).filter(|note| !note.is_empty());
            let all = own
                .into_iter()
                .chain(self.notices.keys().map(String::as_str));
            seen.note = Note::truncated(&Vec::from_iter(all).join("; "));
        }
    }
}

/// Puts a warning in front of an observation's remark. A healthy instance becomes degraded.
pub fn warn(seen: &mut Observation, warning: Option<String>) {
    let Some(warning) = warning else {
        return;
    };
    let said = [warning.as_str(), seen.note.as_str()];
    let said: Vec<&str> = said.into_iter().filter(|text| !text.is_empty()).collect();
    seen.note = Note::truncated(&said.join("; "));
    if seen.health == Health::Healthy {
        seen.health = Health::Degraded;
    }
}
