//! Finds out whether few connections are left for replicas and the agent.
//!
//! An account with the right CONNECTION ADMIN gets one connection beyond the limit. So an agent can
//! raise the limit even if clients hold all the others when it starts.

use tenure_agent::driver::health::{ConnectionLimit, LimitAction};

use crate::connection::{Connections, On};
use crate::facts::LimitRaise;
use crate::facts::row::Answers;
use crate::sql;

/// The answer to [`sql::connection_use`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnectionUse {
    pub(crate) taken: u64,
    pub(crate) limit: u64,
}

impl ConnectionUse {
    pub(crate) fn read(answers: &Answers) -> Option<Self> {
        let find = |column| answers.iter().flatten().find_map(|row| row.number(column));
        Some(Self {
            taken: find("value")?,
            limit: find("most")?,
        })
    }
}

/// What the agent knows of `max_connections`.
#[derive(Debug, Default)]
pub(crate) struct LimitWatch {
    pub(crate) limit: ConnectionLimit,
    /// The raise that the latest check has asked for. It stays until a step has tried it.
    pub(crate) raise: Option<LimitRaise>,
}

impl LimitWatch {
    /// Reads the number of connections, if a check is due.
    pub(super) async fn check(&mut self, connections: &mut Connections) {
        if !self.limit.is_due() {
            return;
        }
        let answers = connections
            .query(On::Watching, &sql::connection_use())
            .await;
        let Some(ConnectionUse { taken, limit }) =
            ConnectionUse::read(&answers.unwrap_or_default())
        else {
            return;
        };
        self.raise = match self.limit.needs(taken, limit) {
            LimitAction::Raise(to) => Some(LimitRaise {
                taken,
                from: limit,
                to,
            }),
            LimitAction::Nothing | LimitAction::Full => None,
        };
        self.limit.looked("max_connections", taken, limit);
    }
}
