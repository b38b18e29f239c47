//! Has every replica of a database compare its data with the primary's, and waits for the results.

use super::{LOOK_EVERY, Ops, declined};
use crate::{Error, names};
use serde::Serialize;
use std::time::Duration;
use tenure_core::records::{Instance, InstanceRole, OptOut, Sameness, Verification};
use tenure_core::state::State;
use tenure_core::values::{Millis, NodeId, Note, ServiceName};
use tokio::time::{Instant, sleep};

/// How long a replica may be out of its role, or report no comparison, before it is given up.
const ABSENT_FOR: Duration = Duration::from_secs(10);

/// How the replicas of a service compare with its primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct VerifyView {
    /// The service.
    pub service: ServiceName,
    /// The node of the primary.
    pub primary: String,
    /// Each replica, except the delayed ones.
    pub replicas: Vec<VerifiedReplica>,
}

/// The result at one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct VerifiedReplica {
    /// Its node.
    pub node: String,
    /// In what it differs. Null if no difference was found.
    pub differs: Option<Note>,
    /// Why some or all of its data were not compared. Null if all were.
    pub obstacle: Option<Note>,
}

impl VerifyView {
    /// Whether every replica was compared, and has the primary's data.
    #[must_use]
    pub fn is_equal(&self) -> bool {
        let mut replicas = self.replicas.iter();
        replicas.all(|replica| replica.differs.is_none() && replica.obstacle.is_none())
    }
}

/// The order to one replica.
struct Order {
    node: NodeId,
    /// What the replica had reported before it.
    earlier: Option<Verification>,
    percent: u32,
    heard_at: Instant,
    result: VerifiedReplica,
}

fn sameness(instance: &Instance) -> Option<&Sameness> {
    instance.report.facts.sameness.as_deref()
}

impl Order {
    fn give_up(&mut self, why: &str) {
        self.result.obstacle = Some(Note::truncated(why));
        self.percent = 100;
    }

    fn hear(&mut self, instance: Option<&Instance>) {
        let follows =
            |instance: &&Instance| matches!(instance.report.role, Some((InstanceRole::Replica, _)));
        let found = instance.filter(follows).and_then(sameness);
        let ordered = found.and_then(|found| found.verification);
        let earlier = self.earlier.map(|earlier| earlier.began);
        match found.zip(ordered.filter(|ordered| Some(ordered.began) != earlier)) {
            Some((found, ordered)) => {
                (self.percent, self.heard_at) = (ordered.percent, Instant::now());
                self.result.differs.clone_from(&found.differs);
                self.result.obstacle.clone_from(&found.obstacle);
            }
            None if self.heard_at.elapsed() >= ABSENT_FOR => {
                self.give_up("it has stopped replicating, or its agent has restarted");
            }
            None => {}
        }
    }
}

impl Ops {
    /// Compares the definitions and rows of every replica with the primary's, for at most `within`.
    /// `progress` hears how many percent are done, and what holds the comparison up.
    ///
    /// # Errors
    /// [`Error::Refused`] if no agent of the service compares data, or the time is over. Repeating
    /// the call is safe.
    pub async fn verify(
        &self,
        service: &str,
        within: Duration,
        mut progress: impl FnMut(u32, Option<&Note>),
    ) -> Result<VerifyView, Error> {
        let (service, began) = (names::service(service)?, Instant::now());
        let state = self.service_state(&service).await?;
        let primary = state.assignment(&service).and_then(|now| now.primary);
        let primary = primary.ok_or_else(|| {
            declined(format!(
                "{service} has no primary. Run `tenure explain {service}`"
            ))
        })?;
        let mut orders = self
            .order_verification(&service, &state, primary.node)
            .await?;
        while let Some(slowest) = orders
            .iter()
            .filter(|order| order.percent < 100)
            .min_by_key(|order| order.percent)
        {
            progress(slowest.percent, slowest.result.obstacle.as_ref());
            if began.elapsed() >= within {
                return Err(declined(format!(
                    "the comparison has not ended within {}, and goes on. `tenure status` names any difference that it finds",
                    Millis::from(within)
                )));
            }
            sleep(LOOK_EVERY).await;
            let now = self.service_state(&service).await?;
            for order in orders.iter_mut().filter(|order| order.percent < 100) {
                order.hear(
                    now.instance(&service, order.node)
                        .map(|instance| &**instance),
                );
            }
        }
        Ok(VerifyView {
            primary: state.named(primary.node).to_string(),
            replicas: orders.into_iter().map(|order| order.result).collect(),
            service,
        })
    }

    async fn order_verification(
        &self,
        service: &ServiceName,
        state: &State,
        primary: NodeId,
    ) -> Result<Vec<Order>, Error> {
        let replicas = Vec::from_iter(state.instances(service).filter(|instance| {
            let is_delayed = matches!(instance.report.facts.opt_out, Some(OptOut::Delayed(_)));
            instance.node != primary && !is_delayed && !state.has_left(instance)
        }));
        if replicas.iter().all(|replica| sameness(replica).is_none()) {
            return Err(declined(format!(
                "no replica of {service} is compared with its primary. Tenure does that for MySQL and MariaDB, and after \
                 an upgrade once you have run `tenure cluster finalize`"
            )));
        }
        let mut orders = Vec::new();
        for replica in replicas {
            let node = state.named(replica.node);
            let mut order = Order {
                node: replica.node,
                earlier: sameness(replica).and_then(|found| found.verification),
                percent: 0,
                heard_at: Instant::now(),
                result: VerifiedReplica {
                    node: node.to_string(),
                    differs: replica.report.facts.difference().cloned(),
                    obstacle: None,
                },
            };
            match self.client.admin().verify(service, &node).await {
                Ok(()) => {}
                Err(why) if why.blocked().is_some() => order.give_up(&why.to_string()),
                Err(why) => return Err(why),
            }
            orders.push(order);
        }
        Ok(orders)
    }
}
