//! The policy of a service as flags, with the names that the topology file uses.

use crate::{exit::Failure, fields};
use clap::{Args, ValueEnum};
use serde::Serialize;
use tenure_core::{Kind, LossPolicy, Policy};

/// The kinds of service.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum KindArg {
    /// One primary, and replicas that follow it
    Primary,
    /// Equal peers that share the load
    Peers,
    /// Data items, each kept on several nodes
    Copies,
}

impl From<KindArg> for Kind {
    fn from(kind: KindArg) -> Self {
        match kind {
            KindArg::Primary => Self::Primary,
            KindArg::Peers => Self::Peers,
            KindArg::Copies => Self::Copies,
        }
    }
}

/// How many acknowledged writes a change of primary may lose.
#[derive(Debug, Clone, Copy, ValueEnum, Serialize)]
enum LossArg {
    Never,
    Bounded,
    Available,
}

/// The policy flags, named like the policy's fields. A flag for another kind of service is an error.
#[derive(Debug, Args, Serialize)]
pub struct PolicyArgs {
    /// primary: whether a change of primary may lose acknowledged writes
    #[arg(long, value_enum)]
    loss: Option<LossArg>,
    /// primary, with --loss bounded: how far the new primary's position may be behind
    #[arg(long, value_name = "N")]
    loss_bound: Option<u64>,
    /// primary: number of replicas
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// primary: number of replicas that must acknowledge a write
    #[arg(long, value_name = "N")]
    write_acks: Option<u32>,
    /// primary: milliseconds after an automatic failover in which Tenure holds the next one
    #[arg(long, value_name = "MS")]
    anti_flap_ms: Option<u64>,
    /// primary: longest outage after the loss of the primary's node, such as 500ms; `off` for no objective
    #[arg(long = "outage", visible_alias = "outage-ms", value_name = "TIME", value_parser = outage)]
    pub(super) outage_ms: Option<u64>,
    /// peers: minimum number of healthy peers
    #[arg(long, value_name = "N")]
    healthy_min: Option<u32>,
    /// copies: number of copies of each item
    #[arg(long, value_name = "N")]
    copies: Option<u32>,
    /// copies: minimum number of copies that a write must reach
    #[arg(long, value_name = "N")]
    write_min: Option<u32>,
    /// copies: whether to place the copies of an item in different zones
    #[arg(long, value_name = "BOOL")]
    spread_zones: Option<bool>,
    /// copies: milliseconds to wait for a lost node before Tenure replaces its copies
    #[arg(long, value_name = "MS")]
    repair_grace_ms: Option<u64>,
    /// copies: maximum number of transfers that a node sends at a time, and the same for receiving
    #[arg(long, value_name = "N")]
    transfers_per_node: Option<u32>,
}

/// An objective in milliseconds. 0 means none.
fn outage(text: &str) -> Result<u64, String> {
    if text == "off" {
        return Ok(0);
    }
    let millis = |span: std::time::Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    text.parse()
        .or_else(|_| crate::args::duration(text).map(millis))
}

impl PolicyArgs {
    /// The policy `before`, changed by the flags.
    ///
    /// # Errors
    /// When a flag is for another kind of service, or when the values contradict each other.
    pub fn over(&self, mut before: Policy) -> Result<Policy, Failure> {
        let mut given = fields::of(self);
        given.retain(|_, value| !value.is_null());
        let kind = before.kind();
        for key in given.keys() {
            if let Some(other) = fields::other_kind_with(key, kind) {
                let flag = key.replace('_', "-");
                return Err(Failure::invalid(format!(
                    "--{flag} is for services of kind {other}, and this one is of kind {kind}"
                )));
            }
        }
        if let Policy::Primary(primary) = &mut before {
            primary.loss = self.loss_over(primary.loss)?;
        }
        given.retain(|key, _| !fields::LOSS_KEYS.contains(&key.as_str()));
        let mut merged = fields::of(&before);
        merged.extend(given);
        let policy: Policy = serde_json::from_value(merged.into()).map_err(Failure::invalid)?;
        policy.validate().map_err(Failure::invalid)?;
        Ok(policy)
    }

    fn loss_over(&self, now: LossPolicy) -> Result<LossPolicy, Failure> {
        match (self.loss, self.loss_bound, now) {
            (Some(LossArg::Never), None, _) => Ok(LossPolicy::Never),
            (Some(LossArg::Available), None, _) => Ok(LossPolicy::Available),
            (Some(LossArg::Bounded), Some(bound), _)
            | (None, Some(bound), LossPolicy::Bounded(_)) => Ok(LossPolicy::Bounded(bound)),
            (Some(LossArg::Bounded), None, LossPolicy::Bounded(bound)) => {
                Ok(LossPolicy::Bounded(bound))
            }
            (Some(LossArg::Bounded), None, LossPolicy::Never | LossPolicy::Available) => {
                Err(Failure::invalid(
                    "--loss bounded needs --loss-bound N: how far the position may be behind",
                ))
            }
            (_, Some(_), _) => Err(Failure::invalid(
                "--loss-bound only goes with --loss bounded",
            )),
            (None, None, now) => Ok(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::collections::BTreeSet;
    use tenure_core::PrimaryPolicy;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        policy: PolicyArgs,
    }

    fn over(kind: Kind, flags: &str) -> Result<Policy, String> {
        let line = Line::parse_from(std::iter::once("x").chain(flags.split_whitespace()));
        line.policy
            .over(Policy::default_for(kind))
            .map_err(|failure| failure.sentence)
    }

    #[test]
    fn the_flags_are_the_fields_of_the_policies() {
        let flags = fields::of(&Line::parse_from(["x"]).policy);
        let keys = [Kind::Primary, Kind::Peers, Kind::Copies]
            .map(fields::policy_keys)
            .concat();
        assert_eq!(
            BTreeSet::from_iter(flags.keys()),
            BTreeSet::from_iter(&keys)
        );
    }

    #[test]
    fn no_flag_changes_nothing_and_a_missing_bound_is_null() {
        let policy = Policy::default_for(Kind::Primary);
        assert_eq!(over(Kind::Primary, ""), Ok(policy));
        let json = fields::of_policy(&policy);
        assert_eq!(json["kind"], "primary");
        assert_eq!(json["loss"], "never");
        assert!(json["loss_bound"].is_null());
    }

    #[test]
    fn flags_change_what_they_name_only() {
        let default = PrimaryPolicy::default();
        let wanted = PrimaryPolicy {
            replicas: 2,
            loss: LossPolicy::Bounded(9),
            ..default
        };
        let policy = over(Kind::Primary, "--replicas 2 --loss bounded --loss-bound 9");
        assert_eq!(policy, Ok(Policy::Primary(wanted)));
        assert_eq!(
            over(Kind::Copies, ""),
            Ok(Policy::default_for(Kind::Copies))
        );
    }

    #[test]
    fn invalid_values_are_refused_with_a_sentence() {
        let table = [
            (
                Kind::Peers,
                "--replicas 2",
                "--replicas is for services of kind primary, and this one is of kind peers",
            ),
            (
                Kind::Primary,
                "--loss bounded",
                "--loss bounded needs --loss-bound N: how far the position may be behind",
            ),
            (
                Kind::Primary,
                "--loss-bound 3",
                "--loss-bound only goes with --loss bounded",
            ),
            (
                Kind::Primary,
                "--loss never --loss-bound 3",
                "--loss-bound only goes with --loss bounded",
            ),
            (
                Kind::Primary,
                "--write-acks 4",
                "write_acks (4) must be at most replicas (1)",
            ),
        ];
        for (kind, flags, sentence) in table {
            assert_eq!(over(kind, flags), Err(sentence.to_owned()), "{flags}");
        }
    }
}
