//! Lets a server call the API on behalf of an HTTP caller.
//!
//! A follower must ask the leader for many answers of `/v1`, and lacks the caller's key. So the
//! follower connects with the server's key, and names the caller in the user agent. The authorizer
//! then checks only that caller's rights. The authorizer trusts the server to name the right
//! caller.

use std::sync::Arc;

use axum::http::{HeaderMap, header::USER_AGENT};
use tenure_core::access::{Denied, Fingerprint, Principal};
use tenure_core::records::Subject;
use tenure_core::values::Revision;
use tenure_identity::Presented;
use tonic::Status;

use super::Authorizer;
use crate::api::refusal;
use crate::caller::Caller;

const START: &str = "tenure-for/";
const ANONYMOUS: &str = "anonymous";

/// The user agent that names a caller whom the authorizer has admitted.
pub(in crate::api) fn user_agent(caller: &Caller) -> String {
    let Some(who) = caller.presented() else {
        return format!("{START}{ANONYMOUS}");
    };
    let key = who.key.0.map(|byte| format!("{byte:02x}")).concat();
    let (principal, since, vouched) = (&who.principal, who.since, who.vouched);
    format!(
        "{START}{principal},{key},{since},{vouched},{}",
        caller.address()
    )
}

/// The part of the user agent that names another caller.
pub(super) fn named_in(headers: &HeaderMap) -> Option<&str> {
    let agent = headers.get(USER_AGENT)?.to_str().ok()?;
    agent.strip_prefix(START)?.split(' ').next()
}

/// Heartbeats and new keys need the owner's own key. No route of `/v1` makes these calls.
pub(super) fn may_call(path: &str) -> bool {
    !matches!(
        path,
        "/tenure.v1.Session/Attend" | "/tenure.v1.Access/Renew" | "/tenure.v1.Access/Confirm"
    )
}

fn parse(cluster: &str, text: &str) -> Option<Caller> {
    if text == ANONYMOUS {
        return Some(Caller {
            is_anonymous: true,
            ..Caller::default()
        });
    }
    let mut parts = text.split(',');
    let (principal, hex, mut key) = (parts.next()?, parts.next()?, [0; 32]);
    for (at, byte) in key.iter_mut().enumerate() {
        *byte = u8::from_str_radix(hex.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    let who = Presented {
        successions: Vec::new(),
        cluster: cluster.to_owned(),
        principal: Principal::parse(principal)?,
        key: Fingerprint(key),
        since: Revision(parts.next()?.parse().ok()?),
        vouched: parts.next()?.parse().ok()?,
    };
    Some(Caller {
        named: Some(Arc::new((who, parts.next()?.parse().ok()?))),
        ..Caller::default()
    })
}

impl Authorizer {
    /// The caller for whom a server makes this request, if there is one. Takes the name out of the
    /// headers.
    pub(super) async fn named(
        &self,
        caller: &Caller,
        headers: &mut HeaderMap,
    ) -> Result<Option<Caller>, Status> {
        let Some(text) = named_in(headers) else {
            return Ok(None);
        };
        let what = "a request for another caller";
        self.check(caller, None, what).await?;
        if !caller
            .presented()
            .is_some_and(|presented| matches!(presented.principal, Principal::Server(_)))
        {
            let (from, who) = (caller.address(), Subject::Caller);
            return Err(refusal::denied(
                &self.consensus,
                from,
                who,
                what,
                Denied::NotOwn,
            ));
        }
        let named = parse(self.consensus.cluster(), text);
        headers.remove(USER_AGENT);
        named
            .map(Some)
            .ok_or_else(|| refusal::invalid("user-agent: names no caller"))
    }
}
