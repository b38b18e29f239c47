//! Accepts keys and signs their certificates. The leader signs only after the state has the key.

use std::{net::IpAddr, time::Duration};
use tenure_core::access::{AccessCommand, AccessRole, Denied, Fingerprint, KeyEntry, Principal};
use tenure_core::records::Subject;
use tenure_core::state::{Ask, State};
use tenure_core::values::{Endpoint, Incarnation, NodeId, NodeName, Note, Revision};
use tenure_identity::{Presented, PublicKey, Signer, Succession, canonical_host, fingerprint};
use tenure_proto::v1;
use tokio::{net::lookup_host, time::timeout};
use tonic::Status;

use super::{Service, failed, who};
use crate::access::trust;
use crate::api::{parse, refusal};
use crate::caller::{Author, Caller};
use crate::clock;

/// Without a limit, 10,000 agents would keep the leader busy with `Standing` requests. So the
/// leader sets a pause between requests: this many milliseconds for each identity in the cluster.
const STANDING_EVERY_MS: u64 = 10;
/// How long the leader waits for the address of a server's name.
const LOOKUP_WITHIN: Duration = Duration::from_secs(1);

impl Service {
    pub(super) async fn redeem(
        &self,
        caller: Caller,
        request: v1::EnrolRequest,
    ) -> Result<v1::Issued, Status> {
        let public = public_key(&request.public_key)?;
        let name = parse::optional(&request.node, |name| {
            NodeName::new(name).map_err(refusal::invalid)
        })?;
        let address = |text| {
            parse::optional(text, |address| {
                Endpoint::new(address).map_err(refusal::invalid)
            })
        };
        let addresses = address(&request.raft)?.zip(address(&request.api)?);
        let signer = self.signer().await?;
        let (invite, key, from) = (
            fingerprint(&request.secret),
            entry(&public, &signer),
            caller.address(),
        );
        let refuse = |why| refusal::denied(&self.consensus, from, Subject::Invite, "to join", why);
        let reader = self.consensus.reader();
        // An anonymous client without a valid invite must not cause an entry in the log.
        let inviter = reader
            .read(|state| inviter(state, &invite, &key))
            .map_err(refuse)?;
        if let Some(name) = name.as_ref().filter(|_| request.unless_heard) {
            self.refuse_if_heard(name)?;
        }
        let actor = Note::truncated(&format!("join token {invite} of {inviter}, from {from}"));
        let mut what = AccessCommand::Redeem {
            invite,
            key,
            name,
            addresses,
            was: Some(NodeId(request.was)).filter(|node| node.0 > 0),
            running: request.running.map(Incarnation),
        };
        reader
            .read(|state| state.fit_to_level(&mut what))
            .map_err(|reject| refusal::rejected(&reject))?;
        let since = self
            .commit(
                &Author {
                    by: None,
                    actor,
                    from,
                },
                what,
            )
            .await?;
        let identity = reader.read(|state| state.access().redeemed(&invite, &key.key).cloned());
        let identity = identity.ok_or_else(|| refuse(Denied::JoinTokenUsed))?;
        let hosts = self.hosts_for(&identity.principal, from).await;
        self.issue(&signer, &identity.principal, &public, since, &hosts, &[])
    }

    /// The node's machine may have come back since its successor was invited.
    fn refuse_if_heard(&self, name: &NodeName) -> Result<(), Status> {
        let is_heard = self.consensus.reader().read(|state| {
            let mut census = self.hub.census.lock();
            census.expire(clock::now(), state);
            let node = state.find_node(&name.into());
            node.is_some_and(|node| census.has_heard(node.id))
        });
        if is_heard {
            return Err(refusal::invalid(format!(
                "an agent of {name} has just sent a heartbeat, so this machine cannot succeed it. Check the name with \
                 `tenure status`, or shut the other machine down first"
            )));
        }
        Ok(())
    }

    pub(super) async fn add_ephemeral_node(
        &self,
        caller: Caller,
        request: v1::SponsorRequest,
    ) -> Result<v1::Issued, Status> {
        let by = self.owner(&caller)?.principal;
        let public = public_key(&request.public_key)?;
        let name = NodeName::new(&request.node).map_err(refusal::invalid)?;
        let services = super::admin::services(&request.services)?;
        let signer = self.signer().await?;
        // A thief could start this request early, and finish it after its key was replaced.
        refusal::unless_allowed(&self.consensus, &caller, Ask::Read, "to add a node")?;
        let what = AccessCommand::Sponsor {
            by,
            name: name.clone(),
            services,
            key: entry(&public, &signer),
        };
        let since = self.commit(&caller.author(Note::default()), what).await?;
        let node = self.consensus.reader().read(|state| {
            let node = Principal::Node(state.find_node(&(&name).into())?.id);
            state
                .identify(&node, &public.fingerprint(), clock::wall())
                .ok()?;
            Some(node)
        });
        let node = node.ok_or_else(|| {
            refusal::not_found(format!(
                "node {name} was removed, or taken by another process, while it joined"
            ))
        })?;
        self.issue(&signer, &node, &public, since, &[], &[])
    }

    pub(super) async fn add_proxy_key(
        &self,
        caller: Caller,
        request: v1::KeyProxyRequest,
    ) -> Result<v1::Issued, Status> {
        let Principal::Node(of) = self.owner(&caller)?.principal else {
            return Err(refusal::invalid(
                "only a node can get a key for its proxies",
            ));
        };
        let public = public_key(&request.public_key)?;
        let signer = self.signer().await?;
        // A thief could start this request early, and finish it after its key was replaced.
        refusal::unless_allowed(
            &self.consensus,
            &caller,
            Ask::Read,
            "to get a key for its proxies",
        )?;
        let key = entry(&public, &signer);
        let what = AccessCommand::KeyProxy { of, key };
        let since = self.commit(&caller.author(Note::default()), what).await?;
        self.issue(&signer, &Principal::proxy_of(of), &public, since, &[], &[])
    }

    /// The certificate of a caller who asks about its own key.
    pub(super) fn owner(&self, caller: &Caller) -> Result<Presented, Status> {
        self.access()?;
        caller
            .presented()
            .cloned()
            .ok_or_else(|| failed("the authorizer admitted a caller without an identity"))
    }

    /// A stale state would make the caller trust a retired CA again. So the read is linearizable.
    pub(super) async fn standing_of(&self, caller: Caller) -> Result<v1::StandingResponse, Status> {
        let (who, keyring) = (self.owner(&caller)?, &self.access()?.keyring);
        let hosts = self.hosts_for(&who.principal, caller.address()).await;
        let look = |state: &State| {
            let identity = state.access().identities.get(&who.principal)?;
            let (newest, now) = (state.access().cas.last()?.key, clock::wall());
            let is_due = |key: KeyEntry| {
                (key.ca != newest && keyring.holds(newest).is_some()) || key.is_due(now)
            };
            let keeps_old_key = identity.keeps_old_key(now);
            let is_due = match identity.next.filter(|next| next.key == who.key) {
                Some(next) => is_due(next),
                // A copy of the old file must not replace the key that its owner has just got.
                None => is_due(identity.key) && !keeps_old_key,
            };
            // A mere copy of the cluster must not change anybody's credentials file.
            let has_taken_over = !state.awaits_agents();
            Some(v1::StandingResponse {
                trust: has_taken_over.then(|| trust(state)),
                may_operate: state
                    .may(&who.principal, Ask::Operate, clock::wall())
                    .is_ok(),
                ask_again_ms: STANDING_EVERY_MS * state.access().identities.len() as u64,
                modified: identity.modified.0,
                keeps_old_key,
                browser_ca: String::new(),
                hosts: if has_taken_over { hosts } else { Vec::new() },
                due: has_taken_over && is_due && identity.rights.role != AccessRole::Server,
                next_key: identity
                    .next
                    .map(|next| next.key.0.to_vec().into())
                    .unwrap_or_default(),
            })
        };
        // The leader's clock set the key's creation time. So only the leader can tell the key's
        // age.
        refusal::unless_leading(&self.consensus)?;
        let (_, standing) = self.reads.read(None, look).await?;
        standing.ok_or_else(|| {
            refusal::not_found(format!("the cluster does not know {}", who.principal))
        })
    }

    pub(super) async fn add_key(
        &self,
        caller: Caller,
        request: v1::RenewRequest,
    ) -> Result<v1::Issued, Status> {
        let Presented {
            principal: of,
            key,
            mut successions,
            ..
        } = self.owner(&caller)?;
        let public = public_key(&request.public_key)?;
        if public.fingerprint() == key {
            return self.reissue(&caller, &of, &public, &successions).await;
        }
        let is_superseded = |state: &State| {
            let identity = state.access().identities.get(&of);
            identity.is_some_and(|identity| {
                let next = identity.next.map(|next| next.key);
                identity.keeps_old_key(clock::wall())
                    && ![Some(key), Some(public.fingerprint())].contains(&next)
            })
        };
        // This renewal would end the key that the owner has just got.
        if self.consensus.reader().read(is_superseded) {
            return Err(refusal::invalid(format!(
                "the key of {of} was renewed within the last day, and this file has the old one. Use the renewed \
                 file, or try again tomorrow"
            )));
        }
        let latest = Succession(request.succession.to_vec());
        if latest.predecessor(&of, public.fingerprint()) == Some(key) {
            successions.insert(0, latest);
        } else {
            successions.clear();
        }
        let signer = self.signer().await?;
        // A thief could start this request early, and finish it after its key was replaced.
        refusal::unless_allowed(
            &self.consensus,
            &caller,
            tenure_core::state::Ask::Read,
            "to renew",
        )?;
        let what = AccessCommand::Renew {
            of: of.clone(),
            expected: Revision(request.expected),
            key: entry(&public, &signer),
        };
        let since = self.commit(&caller.author(Note::default()), what).await?;
        let hosts = self.hosts_for(&of, caller.address()).await;
        self.issue(&signer, &of, &public, since, &hosts, &successions)
    }

    /// A certificate with the present names, for a key that the state has already. A new key would
    /// cut the caller's connections.
    async fn reissue(
        &self,
        caller: &Caller,
        of: &Principal,
        key: &PublicKey,
        successions: &[Succession],
    ) -> Result<v1::Issued, Status> {
        let (signer, hosts) = (
            self.signer().await?,
            self.hosts_for(of, caller.address()).await,
        );
        let since = |state: &State| {
            let identity = state.identify(of, &key.fingerprint(), clock::wall());
            identity.ok().map(|identity| identity.keys_since())
        };
        // A stale state could still have a key that was revoked.
        let (_, since) = self.reads.read(None, since).await?;
        let since = since
            .ok_or_else(|| refusal::not_found(format!("the key of {of} is no longer valid")))?;
        self.issue(&signer, of, key, since, &hosts, successions)
    }

    /// A browser trusts an imported CA for every web site, and a storage node chooses its own
    /// names. So a browser gets a certificate that covers only the servers.
    pub(super) async fn browser_ca(&self) -> Result<String, Status> {
        let signer = self.signer().await?;
        let mut hosts = self.hosts_of_servers();
        hosts.push(self.name_of_all_servers());
        signer.ca_limited_to(&hosts).map_err(failed)
    }

    fn hosts_of_servers(&self) -> Vec<String> {
        let servers = self.consensus.group().servers;
        let apis = servers
            .iter()
            .filter_map(|server| Endpoint::new(&server.peer.api).ok());
        Vec::from_iter(apis.filter_map(|api| canonical_host(api.bare_host())))
    }

    fn name_of_all_servers(&self) -> String {
        format!("{}.tenure", self.consensus.cluster())
    }

    /// The hosts for the certificate of a caller at the address `from`.
    ///
    /// A node chooses its names itself. With the name of a server, it could pose as that server to
    /// clients of the HTTP API. So it gets such a name only if it calls from that machine.
    async fn hosts_for(&self, who: &Principal, from: IpAddr) -> Vec<String> {
        let Principal::Node(node) = who else {
            return Vec::new();
        };
        let claimed = self
            .consensus
            .reader()
            .read(|state| state.claimed_hosts(*node));
        if claimed.is_empty() {
            return Vec::new();
        }
        let (of_servers, of_all_servers) = (self.hosts_of_servers(), self.name_of_all_servers());
        let mut hosts = Vec::new();
        for host in claimed.iter().filter_map(|host| canonical_host(host)) {
            if host != of_all_servers && (!of_servers.contains(&host) || is_at(&host, from).await) {
                hosts.push(host);
            }
        }
        hosts
    }

    fn issue(
        &self,
        signer: &Signer,
        to: &Principal,
        key: &PublicKey,
        since: Revision,
        hosts: &[String],
        successions: &[Succession],
    ) -> Result<v1::Issued, Status> {
        let own = signer
            .issue_successor(to, key, since, hosts, successions)
            .map_err(failed)?;
        Ok(self.consensus.reader().read(|state| {
            let endorsements = state
                .access()
                .cas
                .iter()
                .rev()
                .map(|ca| ca.endorsement.clone());
            v1::Issued {
                chain: [own]
                    .into_iter()
                    .chain(endorsements)
                    .map(Into::into)
                    .collect(),
                trust: Some(trust(state)),
                name: who::named(state, to).1,
            }
        }))
    }
}

/// Whether a host is the machine that has this address.
async fn is_at(host: &str, address: IpAddr) -> bool {
    let is_it = |found: IpAddr| {
        found.to_canonical() == address.to_canonical()
            || (found.is_loopback() && address.is_loopback())
    };
    if let Ok(found) = host.parse() {
        return is_it(found);
    }
    match timeout(LOOKUP_WITHIN, lookup_host((host, 0))).await {
        Ok(Ok(mut found)) => found.any(|found| is_it(found.ip())),
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Returns the author of the join token. Fails unless this key may use the join token.
fn inviter(state: &State, id: &Fingerprint, key: &KeyEntry) -> Result<Subject, Denied> {
    let invite = state.invite(id, key.since)?;
    if invite.uses == 0 && state.access().redeemed(id, &key.key).is_none() {
        return Err(Denied::JoinTokenUsed);
    }
    Ok(state.subject(&invite.by))
}

fn public_key(point: &[u8]) -> Result<PublicKey, Status> {
    PublicKey::new(point).ok_or_else(|| {
        refusal::invalid("public_key: must be an uncompressed P-256 point of 65 bytes")
    })
}

fn entry(key: &PublicKey, signer: &Signer) -> KeyEntry {
    KeyEntry {
        key: key.fingerprint(),
        ca: signer.fingerprint(),
        since: clock::wall(),
    }
}
