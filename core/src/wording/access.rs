//! The messages about refused callers and access findings. Each continues a sentence that starts with its subject.

use crate::access::{AccessProblem, Denied};
use std::fmt;

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const JOIN: &str =
            "get a join token from an admin (`tenure invite`), and run `tenure join`";
        match self {
            Self::Anonymous => write!(f, "it has no client certificate; {JOIN}"),
            Self::Foreign => write!(
                f,
                "its certificate is not signed by this cluster's CA; {JOIN}"
            ),
            Self::UnknownIdentity => write!(f, "the cluster does not know it; {JOIN}"),
            Self::UnknownKey => write!(
                f,
                "its key was replaced, so its file is an old copy or was stolen; {JOIN}"
            ),
            Self::Revoked => write!(f, "an admin has revoked it; {JOIN}"),
            Self::Removed => write!(f, "it was removed from the cluster"),
            Self::Ended { until, now } => write!(
                f,
                "it expired at {until}, and the server's clock says {now}; {JOIN}"
            ),
            Self::NeedsRole { has, needs } => {
                write!(f, "this needs the role {needs}, but it has the role {has}")
            }
            Self::NotOwn => write!(f, "it may only speak for itself"),
            Self::OtherService(name) => write!(
                f,
                "{name} is not one of its services; an admin adds it with `tenure access set`"
            ),
            Self::LeaderOnly => write!(f, "only the leader may do this"),
            Self::UnknownJoinToken => {
                write!(
                    f,
                    "it is unknown, withdrawn or expired; ask for a new join token"
                )
            }
            Self::JoinTokenUsed => write!(
                f,
                "another key has used it; if that was not you, tell an admin: `tenure history` shows who"
            ),
            Self::NotInvited => write!(
                f,
                "the join token does not cover it; ask for a join token with its name"
            ),
            Self::NotRenewed { count, first } => write!(
                f,
                "{count} node(s) still trust the old CA; start their agents, or use --force: {}",
                super::join(first, ", ")
            ),
        }
    }
}

impl fmt::Display for AccessProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => write!(f, "is open: anyone who can reach a port has all rights"),
            Self::UserExpires(left) => write!(
                f,
                "expires within {} h; invite it again",
                left.0.div_ceil(3_600_000)
            ),
            Self::OldKey { days } => write!(
                f,
                "its key is {days} days old; run `tenure access renew` with its file, or revoke it"
            ),
            Self::JoinTokenForMany { id, uses } => write!(
                f,
                "invite {id} lets {uses} more join; revoke it with `tenure access revoke invite {id}`"
            ),
            Self::RotationUnfinished => write!(
                f,
                "the old CA is still trusted; run `tenure access ca rotate --finish`"
            ),
            Self::Refusals { count, from } => {
                write!(f, "has refused {count} calls lately, most from {from}")
            }
            Self::ReplacedKeyUsed { from } => write!(
                f,
                "its replaced key was used from {from}, so its file was copied; invite it again"
            ),
            Self::SeveralPlaces(places) => write!(
                f,
                "is connected from {} at once; its file may be stolen",
                places.join(" and ")
            ),
            Self::ClockApart(by) => write!(
                f,
                "its clock differs by {} s; invites and users may expire at the wrong time",
                by.0 / 1_000
            ),
        }
    }
}
