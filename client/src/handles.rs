//! The methods that open the parts of the library. Those parts are built on [`Client`], so the
//! methods cannot be in its own module without a cycle.

use tenure_core::state::Filter;

use crate::access::Access;
use crate::client::Client;
use crate::ops::Ops;
use crate::{
    Admin, Balance, BalanceOptions, Copies, Discovery, Error, Mirror, NodeBuilder, PrimaryWatcher,
    Watch, names,
};

impl Client {
    /// Begins to describe this program as the node of this name. No other process may use the name.
    /// In a secure cluster, the client needs that node's credentials file.
    pub fn node(&self, name: &str) -> NodeBuilder {
        NodeBuilder::new(self.clone(), name)
    }

    /// Reads services, their instances and their primaries.
    #[must_use]
    pub fn discovery(&self) -> Discovery {
        Discovery::new(self.shared().clone())
    }

    /// Makes changes, and runs operators' queries.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.shared().clone())
    }

    /// Answers an operator's questions, with names in place of ids.
    #[must_use]
    pub fn ops(&self) -> Ops {
        Ops::new(self.clone())
    }

    /// Invites, renews and revokes identities.
    #[must_use]
    pub fn access(&self) -> Access {
        Access {
            shared: self.shared().clone(),
        }
    }

    /// The items of a service of the kind `copies`, and the nodes that store them.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the name is malformed. This call asks no server, so only the calls
    /// of [`Copies`] fail if the service does not exist.
    pub fn copies(&self, service: &str) -> Result<Copies, Error> {
        Ok(Copies::new(self, names::service(service)?))
    }

    /// Watches the records that match a filter: first a snapshot, then every change. The watch
    /// starts when it is first polled.
    #[must_use]
    pub fn watch(&self, filter: &Filter) -> Watch {
        Watch::new(self.shared().clone(), filter)
    }

    /// Keeps a local copy of the records that match a filter. It starts when it is first polled.
    #[must_use]
    pub fn mirror(&self, filter: &Filter) -> Mirror {
        Mirror::new(self.shared().clone(), filter)
    }

    /// Follows the primary of a service. Returns after the first answer of a server.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` when the service does not exist, or with `WrongKind` when
    /// it is of another kind. [`Error::Invalid`] when the name is malformed. [`Error::Deadline`] or
    /// [`Error::Unreachable`] when no server answers within the deadline, or no leader can confirm
    /// that the service is missing. A retry is safe.
    pub async fn follow(&self, service: &str) -> Result<PrimaryWatcher, Error> {
        let service = names::service(service)?;
        PrimaryWatcher::begin(self, service).await
    }

    /// Spreads requests over the peers of a service. Returns after the first answer of a server.
    ///
    /// # Errors
    /// [`Error::Invalid`] when an option is invalid; otherwise as for [`Client::follow`].
    pub async fn balance(&self, service: &str, options: BalanceOptions) -> Result<Balance, Error> {
        let service = names::service(service)?;
        Balance::begin(self, service, options).await
    }
}
