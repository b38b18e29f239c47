//! Finds clients that use a primary past its durable proxies. A failover can lose their last writes.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::commands::{self, BARRIER_NAME};
use crate::connection::connections::Connections;
use crate::facts::members::{Client, clients};
use tenure_agent::driver::health::Every;

/// How often a primary's agent lists all clients, if a durable proxy is in use. Redis serves nobody meanwhile.
const CLIENTS_EVERY: Duration = Duration::from_secs(5);
/// The commands of agents, of monitoring, and of clients that wait for replicas themselves.
const HARMLESS: &str =
    "NULL acl auth client command config hello info latency memory ping role slowlog wait waitaof";

/// The machines that were past the proxies at the two latest listings. One listing may miss a proxy that reconnects.
#[derive(Debug, Default)]
pub(crate) struct Bypass {
    listing: Every,
    before: BTreeSet<String>,
    now: BTreeSet<String>,
}

impl Bypass {
    pub(crate) async fn look(&mut self, connections: &mut Connections) {
        if self.listing.is_due(CLIENTS_EVERY) {
            let now = list(connections).await.unwrap_or_default();
            self.before = std::mem::replace(&mut self.now, now);
        }
    }

    /// The warning about clients of this primary that do not use a durable proxy.
    pub(crate) fn warning(&self) -> Option<String> {
        let named = Vec::from_iter(
            self.before
                .intersection(&self.now)
                .take(3)
                .map(String::as_str),
        )
        .join(", ");
        (!named.is_empty()).then(|| {
            format!("clients at {named} bypass the durable proxy, so a failover can lose their last writes. Connect them \
                 through a proxy")
        })
    }
}

async fn list(connections: &mut Connections) -> Option<BTreeSet<String>> {
    let stats = connections
        .query(&commands::info("commandstats"))
        .await
        .ok()?;
    stats.text(0).ok()?.find("cmdstat_spublish:")?;
    let list = connections.query(&commands::list_clients()).await.ok()?;
    Some(past_the_proxies(&clients(&list.text(0).ok()?)))
}

/// The machines whose clients use the primary past the durable proxies. Empty if no proxy is connected. Redis shows only
/// a client's address, so this misses clients on the machine of a proxy or of the agent.
fn past_the_proxies(clients: &[Client]) -> BTreeSet<String> {
    if clients.iter().all(|it| it.name != BARRIER_NAME) {
        return BTreeSet::new();
    }
    let ours = clients.iter().filter(|it| it.name.starts_with("tenure-"));
    let ours = BTreeSet::from_iter(ours.map(|it| &it.host));
    let is_harmless = |client: &Client| {
        HARMLESS
            .split(' ')
            .any(|it| client.command.split('|').next() == Some(it))
    };
    let others = clients
        .iter()
        .filter(|it| !ours.contains(&it.host) && !is_harmless(it));
    others.map(|it| it.host.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_on_machines_without_a_proxy_are_named() {
        let list = "id=1 addr=10.0.0.1:1 name=tenure-agent cmd=role\nid=2 addr=10.0.0.1:2 name= cmd=set\n\
            id=3 addr=10.0.0.2:1 name= cmd=acl|users\nid=4 addr=10.0.0.3:1 name= cmd=wait\n\
            id=5 addr=10.0.0.4:1 name= cmd=lpush\nid=6 addr=10.0.0.5:1 name= cmd=set\n";
        assert_eq!(past_the_proxies(&clients(list)), [].into());
        let list = format!("{list}id=7 addr=10.0.0.5:2 name={BARRIER_NAME} cmd=info\n");
        assert_eq!(
            past_the_proxies(&clients(&list)),
            ["10.0.0.4".to_owned()].into()
        );
    }
}
