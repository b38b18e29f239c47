//! Which feature level the cluster could use. After the founding, only an operator raises it,
//! because that ends the way back.

use tenure_core::records::ServerStatus;
use tenure_core::state::{Command, Reject, State};

use super::Consensus;

impl Consensus {
    /// The highest feature level that every server and agent supports. None while a server does not
    /// answer: it may come back with another version.
    pub(crate) fn common_level(&self, state: &State) -> Option<u32> {
        let records = state.servers().values();
        let admitted = records.filter(|server| server.status == ServerStatus::Admitted);
        let members = self
            .group()
            .servers
            .into_iter()
            .map(|server| server.peer.id);
        let all = admitted.map(|server| server.id).chain(members);
        state.common_level(all.map(|id| self.links().level(id.0)))
    }

    /// Keeps a command out of the log until the upgrade that has brought it is finalized.
    pub(crate) fn admit(&self, command: &Command) -> Result<(), Reject> {
        self.reader().read(|state| state.settings().admit(command))
    }

    /// Refuses a command that raises the feature level beyond what everybody supports. An older
    /// server would stop at the first new command.
    pub(crate) fn check_level(&self, command: &Command) -> Result<(), String> {
        let Some(to) = command.raised_level() else {
            return Ok(());
        };
        match self.reader().read(|state| self.common_level(state)) >= Some(to) {
            true => Ok(()),
            false => Err(format!(
                "some servers or agents are not known to support feature level {to}. Run `tenure cluster \
                 versions` to see which, and upgrade or start them"
            )),
        }
    }
}
