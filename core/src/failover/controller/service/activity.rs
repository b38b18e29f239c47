//! Names the change of primary that is under way.

use crate::failover::controller::service::failover::Failover;
use crate::failover::controller::service::{ServiceState, Stage, View};
use crate::failover::decision::{Activity, Pledge};
use crate::values::Millis;

impl ServiceState {
    /// The change of primary that is under way.
    pub fn activity(&self, view: &View<'_>) -> Option<Activity> {
        match &self.stage {
            Stage::Steady | Stage::RollCall(_) => None,
            Stage::Failover(failover) => Some(failover_activity(view, failover)),
            Stage::Switchover(switchover) => Some(Activity::Switchover {
                cause: switchover.change.cause,
                to: view.ctx.name_of(switchover.to.node),
                step: switchover.step(),
            }),
        }
    }
}

fn failover_activity(view: &View<'_>, failover: &Failover) -> Activity {
    let cause = failover.change.cause;
    if failover.change.is_proposed() {
        return Activity::Committing { cause };
    }
    let Some(survey) = failover.survey else {
        return Activity::Fencing { cause };
    };
    let pledge = |node| {
        let pledged = view.answer(node, survey.id)?.pledged;
        let left = pledged.minus(view.heard(node)?.silent(view.now));
        let (node, to) = (
            view.ctx.name_of(node),
            view.ctx.name_of(view.primary_node()?),
        );
        (left > Millis(0)).then_some(Pledge { node, to, left })
    };
    let pledges: Vec<Pledge> = view.others().filter_map(pledge).collect();
    if pledges.is_empty() {
        Activity::Surveying { cause }
    } else {
        Activity::AwaitingPledges { cause, pledges }
    }
}
