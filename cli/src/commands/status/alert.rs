//! The problems that `status` shows. The CLI finds most of them itself, by asking servers and the leader.

use super::super::{explain, stray::Lag, until};
use crate::clock;
use serde::Serialize;
use std::fmt;
use tenure_core::decision::{Activity, Hold, HoldCode, NodeTrouble};
use tenure_core::{Cause, Completeness, Epoch, NodeRef, Note, Problem, ServiceName, Timestamp};

/// What is wrong with the subject of a finding.
#[derive(Serialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
pub(super) enum Alert {
    NoQuorum,
    /// A server does not answer at this address.
    NoAnswer(String),
    /// Reading failovers and pauses failed with this error.
    Unreadable(String),
    /// Asking for a forecast failed with this error.
    NoForecast(String),
    /// Asking for the leader's decision failed with this error.
    NoDecision(String),
    /// This many services without a working primary have no finding of their own.
    MoreUnserved(usize),
    /// The leader moves the primary.
    Moving(Activity),
    /// The leader does not move the primary.
    Held(Hold),
    /// The primary serves, but no other instance could take over.
    Unguarded(Hold),
    FailedOver {
        service: ServiceName,
        to: NodeRef,
        epoch: Epoch,
        at: Timestamp,
        cause: Cause,
        completeness: Completeness,
    },
    Paused {
        until: Option<Timestamp>,
        reason: Note,
    },
    #[serde(untagged)]
    Stray(Lag),
    /// A node is silent, or two agents report for it.
    #[serde(untagged)]
    Unheard(NodeTrouble),
    /// A server found this in the replicated state.
    #[serde(untagged)]
    State(Problem),
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum => f.write_str(
                "no leader has a quorum: changes are impossible, and this output may be outdated",
            ),
            Self::NoAnswer(api) => write!(f, "does not answer at {api}"),
            Self::Unreadable(why) => write!(f, "failovers and pauses cannot be read: {why}"),
            Self::NoForecast(why) => write!(
                f,
                "cannot check whether another instance could take over: {why}"
            ),
            Self::NoDecision(why) => write!(
                f,
                "no working primary; the leader's decision is unknown: {why}"
            ),
            Self::MoreUnserved(more) => write!(f, "{more} more have no working primary"),
            Self::Moving(doing) => write!(f, "moving: {doing}"),
            Self::Held(hold) => explain::held(hold).fmt(f),
            Self::Unguarded(hold) => write!(f, "{}: {hold}", HoldCode::Unguarded),
            Self::Unheard(why) => why.fmt(f),
            Self::FailedOver {
                service,
                to,
                epoch,
                at,
                cause,
                completeness,
            } => write!(
                f,
                "failed over to {to}, epoch {epoch}, at {} ({cause}); {completeness}; \
                 check it, then run `tenure ack {service}`",
                clock::utc(*at)
            ),
            Self::Paused { until, reason } => write!(
                f,
                "automation is paused {}: {reason}",
                until::wording(*until)
            ),
            Self::Stray(lag) => lag.fmt(f),
            Self::State(problem) => problem.fmt(f),
        }
    }
}
