//! Carries out the plan that brings a cluster to a topology.

use crate::{cluster::Cluster, exit::Failure};
use tenure_core::{Command, Plan, Revision, Step, limits::BATCH_COMMANDS_MAX};

/// Carries out the steps in as few changes as possible. Stops at the first change that fails.
///
/// # Errors
/// The error of the failed change. Earlier changes stay in effect; a new plan shows what is left.
pub async fn carry_out(cluster: &Cluster, plan: &Plan) -> Result<Revision, Failure> {
    let mut revision = Revision::default();
    for (at, steps) in plan.steps.chunks(BATCH_COMMANDS_MAX).enumerate() {
        let batch = Command::Batch(steps.iter().map(|step| step.command.clone()).collect());
        let done = cluster
            .execute(batch)
            .await
            .map_err(|failure| partly(failure, at, steps))?;
        revision = done.revision;
    }
    Ok(revision)
}

fn partly(failure: Failure, at: usize, steps: &[Step]) -> Failure {
    let before = at * BATCH_COMMANDS_MAX;
    let sentence = match before {
        0 => format!(
            "none of the {} step(s) was carried out: {failure}",
            steps.len()
        ),
        n => format!("after the first {n} steps: {failure}"),
    };
    let is_open = failure.why == crate::exit::Why::OutcomeUnknown;
    if is_open {
        failure
    } else {
        Failure {
            sentence,
            ..failure
        }
    }
}
