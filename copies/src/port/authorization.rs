//! Asks the servers whether a caller may use the items, and remembers their decisions.

use crate::{Error, ErrorKind, Gateway, storage_node::Access};
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tenure_core::access::{Fingerprint, Principal};
use tenure_identity::Presented;
use tenure_proto::net::Remote;
use tokio::time::{Instant, timeout};

/// How long the servers' decision on a caller is used. A revoked key works for this long.
const DECISION_FOR: Duration = Duration::from_secs(2);
const DECISIONS_MAX: usize = 4_096;

#[derive(Clone, PartialEq, Eq)]
enum Decision {
    Allowed,
    /// With the servers' reason.
    Denied(String),
}

#[derive(Clone)]
struct CachedDecision {
    made_at: Instant,
    decision: Decision,
}

#[derive(Default)]
pub(super) struct Authorizer {
    cache: Mutex<BTreeMap<(Principal, Fingerprint), CachedDecision>>,
}

impl Authorizer {
    /// Asks the servers about a caller. While none answers, reads go on for the other storage nodes, and for those who were
    /// admitted before.
    pub(super) async fn authorize(
        &self,
        gateway: &Gateway,
        remote: &Remote,
        access: Access,
    ) -> Result<(), Error> {
        let Some(caller) = remote.presented() else {
            return Err(ErrorKind::Denied.error(
                "this cluster requires a client certificate. Connect with https, and pass your credentials file as both \
                 the certificate and the key",
            ));
        };
        match self.decide(gateway, caller, access).await? {
            Decision::Allowed => {
                remote.welcome();
                Ok(())
            }
            Decision::Denied(why) => {
                Err(ErrorKind::Denied
                    .error(format!("access is denied to {}; {why}", caller.principal)))
            }
        }
    }

    async fn decide(
        &self,
        gateway: &Gateway,
        caller: &Presented,
        access: Access,
    ) -> Result<Decision, Error> {
        let key = (caller.principal.clone(), caller.key);
        let cached = self.cache.lock().get(&key).cloned();
        if let Some(cached) = &cached
            && cached.decision == Decision::Allowed
            && cached.made_at.elapsed() < DECISION_FOR
        {
            return Ok(Decision::Allowed);
        }
        let answer = timeout(DECISION_FOR / 2, gateway.copies.refusal_of(caller)).await;
        let Ok(Ok(refusal)) = answer else {
            return decide_without_servers(gateway, caller, access, cached);
        };
        let decision = refusal.map_or(Decision::Allowed, Decision::Denied);
        // A caller that was never allowed takes no room in the cache.
        if decision == Decision::Allowed || cached.is_some() {
            let mut cache = self.cache.lock();
            cache.insert(
                key,
                CachedDecision {
                    made_at: Instant::now(),
                    decision: decision.clone(),
                },
            );
            if cache.len() > DECISIONS_MAX {
                cache.pop_first();
            }
        }
        Ok(decision)
    }
}

fn decide_without_servers(
    gateway: &Gateway,
    caller: &Presented,
    access: Access,
    cached: Option<CachedDecision>,
) -> Result<Decision, Error> {
    let is_storage_node = caller.vouched
        && gateway
            .peers()
            .iter()
            .any(|peer| Principal::Node(peer.node) == caller.principal);
    match cached {
        Some(cached) if is_storage_node || access == Access::Read => Ok(cached.decision),
        None if is_storage_node => Ok(Decision::Allowed),
        Some(_) | None => Err(ErrorKind::Unavailable.error(
            "the client certificate cannot be checked, because Tenure's servers do not answer. Check them with `tenure \
             status`, and try again",
        )),
    }
}
