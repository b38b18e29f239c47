//! Asks the servers whether a caller may use the items, and remembers their decisions.

use crate::{Error, ErrorKind, Gateway};
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tenure_core::access::{Fingerprint, ItemRight, Principal};
use tenure_identity::Presented;
use tenure_proto::{copies::CallerAccess, net::Remote};
use tokio::time::{Instant, timeout};

/// How long the servers' decision on a caller is used. A revoked key works for this long.
const DECISION_FOR: Duration = Duration::from_secs(2);
const DECISIONS_MAX: usize = 4_096;

#[derive(Clone)]
struct CachedDecision {
    made_at: Instant,
    decision: CallerAccess,
}

#[derive(Default)]
pub(super) struct Authorizer {
    cache: Mutex<BTreeMap<(Principal, Fingerprint), CachedDecision>>,
}

impl Authorizer {
    /// Asks the servers about a caller. While none answers, reads go on for the other storage
    /// nodes, and for those who were admitted before.
    pub(super) async fn authorize(
        &self,
        gateway: &Gateway,
        remote: &Remote,
        needed: ItemRight,
    ) -> Result<(), Error> {
        let Some(caller) = remote.presented() else {
            return Err(ErrorKind::Denied.error(
                "this cluster requires a client certificate. Connect with https, and pass your credentials file as both \
                 the certificate and the key",
            ));
        };
        match self.decide(gateway, caller, needed).await? {
            CallerAccess::Allowed(right) => {
                remote.welcome();
                let why = match needed {
                    _ if right >= needed => return Ok(()),
                    ItemRight::Read | ItemRight::Write => "it may only read",
                    ItemRight::Replicate => {
                        "only storage nodes and operators may send this request"
                    }
                    ItemRight::Operate => "only operators may send this request",
                };
                Err(ErrorKind::Denied
                    .error(format!("access is denied to {}; {why}", caller.principal)))
            }
            CallerAccess::Denied(why) => {
                Err(ErrorKind::Denied
                    .error(format!("access is denied to {}; {why}", caller.principal)))
            }
        }
    }

    async fn decide(
        &self,
        gateway: &Gateway,
        caller: &Presented,
        needed: ItemRight,
    ) -> Result<CallerAccess, Error> {
        let key = (caller.principal.clone(), caller.key);
        let cached = self.cache.lock().get(&key).cloned();
        if let Some(cached) = &cached
            && matches!(cached.decision, CallerAccess::Allowed(right) if right >= needed)
            && cached.made_at.elapsed() < DECISION_FOR
        {
            return Ok(cached.decision.clone());
        }
        let answer = timeout(DECISION_FOR / 2, gateway.copies.right_of(caller)).await;
        let Ok(Ok(decision)) = answer else {
            return decide_without_servers(gateway, caller, needed, cached);
        };
        // A caller that was never allowed takes no room in the cache.
        if matches!(decision, CallerAccess::Allowed(_)) || cached.is_some() {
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
    needed: ItemRight,
    cached: Option<CachedDecision>,
) -> Result<CallerAccess, Error> {
    let is_storage_node = caller.vouched
        && gateway
            .peers()
            .iter()
            .any(|peer| Principal::Node(peer.node) == caller.principal);
    match cached {
        Some(cached) if is_storage_node || needed == ItemRight::Read => Ok(cached.decision),
        None if is_storage_node => Ok(CallerAccess::Allowed(ItemRight::Replicate)),
        Some(_) | None => Err(ErrorKind::Unavailable.error(
            "the client certificate cannot be checked, because Tenure's servers do not answer. Check them with `tenure \
             status`, and try again",
        )),
    }
}
