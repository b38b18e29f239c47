//! The authorizer: no request reaches a handler of a secure cluster before the core's rules have
//! allowed it.

mod guarded;
pub(super) mod impersonation;
mod table;

use std::sync::Arc;
use std::time::Duration;

use tenure_core::access::{AccessCommand, Denied, KeyEntry, Principal};
use tenure_core::records::Subject;
use tenure_core::state::{Ask, Command};
use tenure_identity::Presented;
use tokio::time::timeout;
use tonic::Status;
use tonic::service::Routes;

use super::{read::Reads, refusal};
use crate::caller::Caller;
use crate::clock;
use crate::config::Surface;
use crate::consensus::Consensus;
use guarded::Guarded;

/// How long a server tries to catch up with a new key. The caller must have time left to ask
/// another server.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(300);

const RELOADS_WITHIN_MS: u64 = 5_000;

/// Judges callers. In an open cluster it allows everything.
#[derive(Clone)]
pub(super) struct Authorizer {
    consensus: Consensus,
    reads: Reads,
}

impl Authorizer {
    pub(super) fn new(consensus: Consensus, reads: Reads) -> Authorizer {
        Authorizer { consensus, reads }
    }

    /// Puts the authorizer before gRPC routes.
    pub(super) fn around(&self, routes: Routes, held: Arc<super::memory::HeldMemory>) -> Routes {
        if !self.consensus.is_secure() {
            return routes;
        }
        let authorizer = Arc::new(self.clone());
        let layer = tower_layer::layer_fn(move |route| Guarded {
            authorizer: authorizer.clone(),
            route,
        });
        let charge = axum::middleware::from_fn_with_state(held, super::memory::charge);
        routes.into_axum_router().layer(charge).layer(layer).into()
    }

    /// Admits a caller to a surface that `anonymous_may_see` can open. Use the returned caller for
    /// the request.
    pub(super) async fn surface(
        &self,
        caller: &Caller,
        surface: Surface,
    ) -> Result<Caller, Status> {
        let is_public = self
            .consensus
            .access()
            .is_some_and(|access| access.anonymous_may_see.contains(&surface));
        if is_public && caller.presented().is_none() {
            caller.remote.iter().for_each(|remote| remote.let_stay());
            return Ok(Caller {
                is_anonymous: true,
                ..caller.clone()
            });
        }
        let (ask, what) = match surface {
            Surface::Metrics => (Ask::Inspect, "the metrics"),
            Surface::Endpoints => (Ask::Read, "the endpoints"),
            Surface::Ui => (Ask::Read, "the web UI"),
        };
        self.check(caller, Some(ask), what).await?;
        Ok(caller.clone())
    }

    /// Checks the caller's key, and its right to `ask`. Without an `ask`, checks only the key.
    async fn check(&self, caller: &Caller, ask: Option<Ask<'_>>, what: &str) -> Result<(), Status> {
        if !self.consensus.is_secure()
            || (caller.is_anonymous && matches!(ask, Some(Ask::Read | Ask::Inspect)))
        {
            return Ok(());
        }
        let refuse = |who, why| refusal::denied(&self.consensus, caller.address(), who, what, why);
        let Some(who) = caller.presented() else {
            return Err(refuse(Subject::Caller, Denied::Anonymous));
        };
        if self.consensus.is_disowned() && !self.belongs_here(who) {
            return Err(refusal::disowned());
        }
        let mut decision = self.judge(caller, who, ask);
        if decision.as_ref().is_err_and(is_unknown) && self.may_be_behind(who) {
            let caught_up = Box::pin(timeout(CATCH_UP_WITHIN, self.reads.read(None, |_| ()))).await;
            decision = self.judge(caller, who, ask);
            let is_certain = matches!(caught_up, Ok(Ok(_))) && !self.is_unbound_server(who);
            if decision.as_ref().is_err_and(is_unknown) && !is_certain {
                // Clients must still find their primary (promise 7 in ARCHITECTURE.md). So a key
                // that the CA signed may read. The connection keeps the limits of an anonymous
                // client.
                if who.vouched && ask == Some(Ask::Read) {
                    return Ok(());
                }
                return Err(refusal::no_quorum(
                    "this server does not know the caller's key yet; try again shortly, or ask another server",
                ));
            }
        }
        if decision == Err(Denied::UnknownKey) && Box::pin(self.readmit(who)).await? {
            decision = self.judge(caller, who, ask);
        }
        let Err(why) = decision else { return Ok(()) };
        if why == Denied::UnknownKey
            && let Some(remote) = caller
                .remote
                .as_ref()
                .filter(|remote| remote.is_known() || self.has_just_returned(who))
        {
            // The owner has replaced the key since it connected. Its next connection shows the new
            // one.
            remote.cut();
            return Err(refusal::no_quorum(
                "the client's key was renewed after this connection was opened; connect again",
            ));
        }
        if matches!(why, Denied::Ended { .. }) {
            // This server's clock may be wrong. So only the leader refuses a certificate as
            // expired.
            refusal::unless_leading(&self.consensus)?;
        }
        if is_unknown(&why) && !who.vouched {
            return Err(refuse(Subject::Caller, Denied::Foreign));
        }
        Err(refuse(
            self.consensus
                .reader()
                .read(|state| state.subject(&who.principal)),
            why,
        ))
    }

    /// Whether a caller has business with this log although the agents follow another. People and
    /// programs list the servers of both, and must get their answers from the other.
    fn belongs_here(&self, who: &Presented) -> bool {
        self.consensus.reader().read(|state| match &who.principal {
            Principal::Server(_) => state
                .identify(&who.principal, &who.key, clock::wall())
                .is_ok(),
            Principal::Node(node) => !state.is_declared_gone(*node),
            Principal::User(_) => false,
        })
    }

    fn judge(&self, caller: &Caller, who: &Presented, ask: Option<Ask<'_>>) -> Result<(), Denied> {
        let now = clock::wall();
        let allowed = self.consensus.reader().read(|state| {
            let known = state.identify(&who.principal, &who.key, now);
            // A clone that renews the key makes it unknown too, and must not get the original
            // fenced.
            if known == Err(Denied::UnknownKey)
                && who.vouched
                && state.is_key_of_former_machine(&who.principal, who.since)
            {
                return Err(Denied::MachineReplaced);
            }
            known?;
            caller
                .name
                .get_or_init(|| state.subject(&who.principal).to_string());
            Ok::<_, Denied>(ask.map_or(Ok(()), |ask| state.may(&who.principal, ask, now)))
        })?;
        caller.remote.iter().for_each(|remote| remote.welcome());
        allowed
    }

    /// Takes back a key that was renewed after the backup from which the cluster was restored.
    /// Returns whether it tried.
    ///
    /// The CA's signature is not enough for that, or a thief of the CA's key could log in as
    /// anybody.
    async fn readmit(&self, who: &Presented) -> Result<bool, Status> {
        let known = self
            .consensus
            .reader()
            .read(|state| state.identity(&who.principal, clock::wall()).ok().cloned());
        // Two keys can sign each other. Without the order, their owner could fill the log by using
        // them in turn.
        let Some(identity) =
            known.filter(|identity| who.vouched && identity.keys_since() < who.since)
        else {
            return Ok(false);
        };
        let Some(predecessor) = who.predecessors().find(|key| identity.has_key(key)) else {
            return Ok(false);
        };
        refusal::unless_leading(&self.consensus)?;
        let key = KeyEntry {
            key: who.key,
            // The issuer may be a newer CA. With the earlier one on record, a rotation waits for
            // another renewal.
            ca: identity.key.ca,
            since: clock::wall(),
        };
        let readmit = AccessCommand::Readmit {
            of: who.principal.clone(),
            predecessor,
            key,
        };
        let later = |why: String| refusal::no_quorum(&why);
        let outcome = self
            .consensus
            .submit_own("leader", Command::Access(Box::new(readmit)));
        let outcome = outcome.map_err(|why| later(why.to_string()))?.await;
        outcome.map(|_| true).map_err(|why| later(why.to_string()))
    }

    /// Whether the caller's identity has just joined a restored cluster again. Its agent takes a
    /// moment to load the new key.
    fn has_just_returned(&self, who: &Presented) -> bool {
        self.consensus.reader().read(|state| {
            let since = state
                .access()
                .identities
                .get(&who.principal)
                .map(|identity| identity.key.since.0);
            who.since.era() < state.era()
                && since.is_some_and(|since| clock::wall().0.abs_diff(since) < RELOADS_WITHIN_MS)
        })
    }

    /// Whether the key may be newer than this server's state.
    fn may_be_behind(&self, who: &Presented) -> bool {
        matches!(who.principal, Principal::Server(_))
            || self
                .consensus
                .reader()
                .read(|state| state.revision() < who.since)
    }

    /// Whether the caller is a server whose key the leader is about to record.
    fn is_unbound_server(&self, who: &Presented) -> bool {
        let Principal::Server(id) = who.principal else {
            return false;
        };
        let is_bound = self
            .consensus
            .reader()
            .read(|state| state.access().identities.contains_key(&who.principal));
        !is_bound
            && self
                .consensus
                .group()
                .servers
                .iter()
                .any(|server| server.peer.id == id)
    }
}

fn is_unknown(why: &Denied) -> bool {
    matches!(why, Denied::UnknownIdentity | Denied::UnknownKey)
}
