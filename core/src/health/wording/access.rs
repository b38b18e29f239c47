//! The messages about refused callers. Each continues the sentence of a reject, where "it" is the
//! caller.

use crate::access::Denied;
use crate::values::grammar::{agreeing, counted, listed};
use std::fmt;

impl fmt::Display for Denied {
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each reason"
    )]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const JOIN: &str = "Ask an admin for a join token (`tenure invite`), and run `tenure join`";
        match self {
            Self::Anonymous => write!(f, "it has no client certificate. {JOIN}"),
            Self::Foreign => write!(
                f,
                "its certificate is not signed by this cluster's certificate authority. {JOIN}"
            ),
            Self::UnknownIdentity => write!(f, "the cluster does not know it. {JOIN}"),
            Self::UnknownKey => write!(
                f,
                "its key was replaced, so this credentials file is an old copy or was stolen. {JOIN}"
            ),
            Self::MachineReplaced => write!(
                f,
                "an admin has replaced this machine by another, so its databases take no more writes. Save any data \
                 that you need from it, and switch it off"
            ),
            Self::Revoked => write!(f, "an admin has revoked it. {JOIN}"),
            Self::Removed => write!(f, "it was removed from the cluster"),
            Self::Ended { until, .. } if *until == crate::access::Identity::EXPIRED => {
                write!(f, "it has expired. {JOIN}")
            }
            Self::Ended { until, now } => write!(
                f,
                "it expired at {until}, and the server's clock says {now}. {JOIN}"
            ),
            Self::NeedsRole { has, needs } => {
                write!(f, "this needs the role {needs}, but it has the role {has}")
            }
            Self::NotOwn => write!(f, "it may act only for itself"),
            Self::OtherService(name) => write!(
                f,
                "{name} is not one of its services. An admin can add it with `tenure access set`"
            ),
            Self::StorageNodesOnly(name) => write!(
                f,
                "only the storage nodes of {name} may change its catalog. Send the write to one of them"
            ),
            Self::NotForEphemeralNodes(name) => write!(
                f,
                "{name} is neither stateless nor of kind peers, so each of its nodes needs credentials of its own"
            ),
            Self::LeaderOnly => write!(f, "only the leader may do this"),
            Self::UnknownJoinToken => {
                write!(
                    f,
                    "it is unknown, withdrawn or expired. Ask an admin for a new one"
                )
            }
            Self::JoinTokenUsed => write!(
                f,
                "it has been used already. If that was not you, tell an admin; `tenure history` shows who used it"
            ),
            Self::NotInvited => write!(
                f,
                "the join token was made for another name or role. Ask an admin for one with this name"
            ),
            Self::NameTaken(name) => write!(
                f,
                "another machine has joined under this name. Choose a different name with --name. If this machine \
                 replaces that one, get a join token with `tenure invite node {name} --replace`, which locks the \
                 other machine out"
            ),
            Self::NotRenewed { count, first } => write!(
                f,
                "{} still {} only the old certificate authority ({}{}). Start the missing agents, or add --force",
                counted(count, "node"),
                agreeing(count, "trusts", "trust"),
                if *count > first.len() as u64 {
                    "including "
                } else {
                    ""
                },
                listed(first)
            ),
        }
    }
}
