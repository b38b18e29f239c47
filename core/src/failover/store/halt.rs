//! Why the loop ends a request without a proof.

use super::Withheld;

/// Why the facts do not prove a request, although they could be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Halt {
    /// The data have another run number than the one that was reported last.
    Unreported,
    /// As [`Next::NotYet`](super::Next::NotYet).
    NotYet(String),
    /// As [`Next::Blocked`](super::Next::Blocked).
    Blocked(String),
    /// The next step may not be taken now.
    Withheld(Withheld),
    /// The attempt has taken [`Attempt::STEPS_MAX`](super::Attempt::STEPS_MAX) steps.
    NoEffect {
        /// The activity of the step that the plan wants next.
        step: String,
    },
    /// The plan has answered [`Next::CloseIntent`](super::Next::CloseIntent) without an open act,
    /// and would do so for ever.
    NoOpenAct,
}
