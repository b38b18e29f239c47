//! Identities of a secure cluster: invite, join, renew, revoke. `docs/guides/security.md` explains
//! them.

#[cfg(feature = "tls")]
mod join;
#[cfg(feature = "tls")]
mod renew;

#[cfg(feature = "tls")]
pub use join::{Enrolled, Invitation, JoinDetails};

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tenure_core::access::AccessRole;
use tenure_core::state::Done;
use tenure_core::values::{Revision, ServiceName, Timestamp};
use tenure_proto::v1;

use crate::Error;
use crate::call::{self, Plan, Repeat, Route};
use crate::rpc::Request;
use crate::shared::Shared;

/// The calls about identities. [`Client::access`](crate::Client::access) returns it.
///
/// Each call fails with [`Error::Refused`] if the caller may not make it, and with
/// [`Error::Invalid`] in an open cluster.
#[derive(Clone)]
pub struct Access {
    pub(crate) shared: Arc<Shared>,
}

/// What a join token allows.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenOptions {
    /// The role of the new identity.
    pub role: AccessRole,
    /// The name of the node or user. Empty for servers, and for nodes that name themselves.
    pub name: String,
    /// The services that a node may run, or whose items a service may write.
    pub services: Vec<ServiceName>,
    /// How many times the join token may be used. Must be 1 with a name.
    pub uses: u32,
    /// How long the join token is valid, at most a week.
    pub valid: Duration,
    /// How long a user lasts. None means for ever.
    pub lasts: Option<Duration>,
    /// Whether the join token may take over the named node although it has a valid key. That key
    /// then stops working.
    pub replaces: bool,
}

impl TokenOptions {
    /// A single-use invite, valid for an hour.
    #[must_use]
    pub fn new(role: AccessRole, name: &str) -> Self {
        Self {
            role,
            name: name.to_owned(),
            services: Vec::new(),
            uses: 1,
            valid: Duration::from_secs(3_600),
            lasts: None,
            replaces: false,
        }
    }
}

/// An identity or an open join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Entry {
    /// `server`, `node`, `user` or `invite`.
    pub kind: String,
    /// The name of a node or user; the id of a server or join token.
    pub name: String,
    /// The role of the identity, or the role that the join token gives.
    pub role: String,
    /// The services that the node may run, or whose items the user may write.
    pub services: Vec<String>,
    /// `valid`, `old-ca`, `revoked` or `ended`.
    pub standing: String,
    /// When the cluster accepted the identity's key, in milliseconds since 1970.
    pub key_since_ms: Option<Timestamp>,
    /// When the user or join token expires, in milliseconds since 1970.
    pub until_ms: Option<Timestamp>,
    /// The source addresses of the identity's connections to the answering server.
    pub connected_from: Vec<String>,
}

impl Access {
    /// Whether this client's user may act as an operator.
    ///
    /// # Errors
    /// The cluster is open, or does not know the user. A retry is safe.
    pub async fn may_operate(&self) -> Result<bool, Error> {
        Ok(self
            .ask(Repeat::Harmless, v1::StandingRequest::default())
            .await?
            .may_operate)
    }

    /// The CA's certificate for a browser, as PEM. It is valid only for the names and addresses of
    /// the present servers. None if the leader is of version 0.3.0.
    ///
    /// # Errors
    /// The cluster is open, or does not know the user. A retry is safe.
    pub async fn browser_ca(&self) -> Result<Option<String>, Error> {
        let request = v1::StandingRequest { for_browser: true };
        let standing = self.ask(Repeat::Harmless, request).await?;
        Ok(Some(standing.browser_ca).filter(|pem| !pem.is_empty()))
    }

    /// Makes a join token, and returns its secret line.
    ///
    /// # Errors
    /// A retry is safe: if the answer was lost, nobody has that join token's secret.
    pub async fn invite(&self, options: &TokenOptions) -> Result<String, Error> {
        let ms = |time: Duration| u64::try_from(time.as_millis().max(1)).unwrap_or(u64::MAX);
        let request = v1::InviteRequest {
            role: options.role.to_string(),
            name: options.name.clone(),
            services: texts(&options.services),
            uses: options.uses,
            replaces: options.replaces,
            valid_ms: ms(options.valid),
            lasts_ms: options.lasts.map_or(0, ms),
            actor: self.shared.options.actor.clone(),
        };
        Ok(self.ask(Repeat::Harmless, request).await?.line)
    }

    /// Revokes `node/NAME`, `user/NAME` or `invite/ID`. The servers close its connections.
    ///
    /// # Errors
    /// [`Error::Rejected`] for a node that is a primary, unless `now` is set. A retry is safe.
    pub async fn revoke(&self, target: &str, now: bool) -> Result<Done, Error> {
        let (target, actor) = (target.to_owned(), self.shared.options.actor.clone());
        self.ask(Repeat::ById, v1::RevokeRequest { target, now, actor })
            .await
            .map(done)
    }

    /// Changes the role of `node/NAME` or `user/NAME`, adds the services `allow`, and removes the
    /// services `deny`.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the role does not fit. A retry is safe.
    pub async fn set_rights(
        &self,
        target: &str,
        role: Option<AccessRole>,
        allow: &[ServiceName],
        deny: &[ServiceName],
    ) -> Result<Done, Error> {
        let request = v1::SetRightsRequest {
            target: target.to_owned(),
            role: role.map(|role| role.to_string()).unwrap_or_default(),
            allow: texts(allow),
            deny: texts(deny),
            actor: self.shared.options.actor.clone(),
        };
        self.ask(Repeat::ById, request).await.map(done)
    }

    /// Lists identities and open join tokens.
    ///
    /// # Errors
    /// A retry is safe.
    pub async fn who(&self) -> Result<Vec<Entry>, Error> {
        let plan = Plan {
            route: Route::Read,
            ..self.plan(Repeat::Harmless)
        };
        let answer = call::ask(&self.shared, &plan, v1::WhoRequest {}).await?;
        let entries = answer.entries.into_iter().map(|entry| Entry {
            kind: entry.kind,
            name: entry.name,
            role: entry.role,
            services: entry.services,
            standing: entry.standing,
            key_since_ms: entry.key_since_ms.map(Timestamp),
            until_ms: entry.until_ms.map(Timestamp),
            connected_from: entry.connected_from,
        });
        Ok(entries.collect())
    }

    /// Adds a new CA. The old one stays trusted until [`Access::finish_rotation`].
    ///
    /// # Errors
    /// After [`Error::OutcomeUnknown`], check the status: a retry adds one more CA.
    pub async fn rotate_ca(&self) -> Result<Done, Error> {
        self.rotate(false, false).await
    }

    /// Retires all CAs but the newest.
    ///
    /// # Errors
    /// [`Error::Rejected`] names the nodes that have not renewed, unless `force` is set. A retry is
    /// safe.
    pub async fn finish_rotation(&self, force: bool) -> Result<Done, Error> {
        self.rotate(true, force).await
    }

    async fn rotate(&self, finish: bool, force: bool) -> Result<Done, Error> {
        let actor = self.shared.options.actor.clone();
        let plan = Plan {
            attempt: self.shared.options.deadline,
            ..self.plan(Repeat::Never)
        };
        call::ask(
            &self.shared,
            &plan,
            v1::RotateCaRequest {
                finish,
                force,
                actor,
            },
        )
        .await
        .map(done)
    }

    fn plan(&self, repeat: Repeat) -> Plan {
        let options = &self.shared.options;
        Plan {
            route: Route::Leader,
            repeat,
            deadline: self.shared.until(options.deadline),
            attempt: options.attempt,
        }
    }

    async fn ask<R: Request>(&self, repeat: Repeat, request: R) -> Result<R::Answer, Error> {
        call::ask(&self.shared, &self.plan(repeat), request).await
    }
}

fn texts(names: &[ServiceName]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn done(changed: v1::AccessChanged) -> Done {
    Done {
        revision: Revision(changed.revision),
        created: None,
    }
}

setters!(TokenOptions {
    with_services => services: Vec<ServiceName>,
    with_replaces => replaces: bool,
    with_uses => uses: u32,
    with_valid => valid: Duration,
    with_lasts => lasts: Option<Duration>,
});
