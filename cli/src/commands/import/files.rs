//! Writes Tenure's files for a setup of Sentinels. Each Sentinel becomes a server, and each host of
//! Redis a node.

use super::sentinel::{Monitored, Setup, UNKNOWN_HOST};
use serde::Serialize;
use std::{collections::BTreeSet, net::SocketAddr};
use tenure_core::values::Endpoint;

const API_PORT: usize = 7_400;
const PLEDGE_PORT: usize = 7_421;
/// The distance between the ports of two servers, or two agents, on one host.
const PORT_STEP: usize = 100;

/// Settings of one primary that the files leave out, and what to do about each.
#[rustfmt::skip]
const LEFT_OUT: [(&str, &str); 3] = [
    ("down-after-milliseconds", "Tenure replaces a silent primary when its lease expires; see `tenure cluster show`"),
    ("notification-script", "Use a hook instead (docs/guides/hooks.md)"),
    ("client-reconfig-script", "Use a hook instead (docs/guides/hooks.md)"),
];

/// The result of an import.
#[derive(Serialize)]
pub(super) struct Imported {
    /// What the operator must still do or know.
    pub(super) notes: Vec<String>,
    pub(super) files: Vec<File>,
    /// Where applications must connect.
    pub(super) connecting: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct File {
    pub(super) name: String,
    pub(super) text: String,
}

/// A host, and the index of a node on it. Two instances of one service on one host need two nodes.
type Place<'a> = (&'a str, usize);

struct Plan<'a> {
    setup: &'a Setup,
    services: Vec<(String, &'a Monitored)>,
    nodes: Vec<(String, Place<'a>)>,
}

pub(super) fn of(setup: &Setup, cluster: &str) -> Imported {
    let hosts: BTreeSet<Place<'_>> = setup
        .monitored
        .iter()
        .flat_map(|monitored| places(&monitored.instances))
        .collect();
    let plan = Plan {
        setup,
        services: named(
            setup
                .monitored
                .iter()
                .map(|monitored| (monitored.name.clone(), monitored)),
        ),
        nodes: named(
            hosts
                .into_iter()
                .map(|place| (format!("node-{}", place.0), place)),
        ),
    };
    let mut files = vec![("topology.toml".to_owned(), plan.topology())];
    for (id, own) in (1..).zip(&setup.sentinels) {
        files.push((format!("server-{id}.toml"), plan.server(own)));
    }
    for (node, place) in &plan.nodes {
        files.push((
            format!("agent-{node}.toml"),
            plan.agent(cluster, node, *place),
        ));
    }
    Imported {
        notes: plan.notes(),
        connecting: plan.connecting(),
        files: files
            .into_iter()
            .map(|(name, text)| File { name, text })
            .collect(),
    }
}

fn host(endpoint: &Endpoint) -> &str {
    endpoint.as_str().rsplit_once(':').unwrap_or_default().0
}

fn places(endpoints: &[Endpoint]) -> impl Iterator<Item = Place<'_>> {
    endpoints.iter().map(move |own| {
        let before = endpoints
            .iter()
            .filter(|other| host(other) == host(own) && *other < own);
        (host(own), before.count())
    })
}

/// Turns each text into a valid and unique name.
fn named<T>(all: impl Iterator<Item = (String, T)>) -> Vec<(String, T)> {
    let mut named: Vec<(String, T)> = Vec::new();
    for (text, value) in all {
        let text = format!("{text:.55}").to_ascii_lowercase();
        let parts = text.split(|character: char| !character.is_ascii_alphanumeric());
        let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
        let stem = if parts.is_empty() {
            "redis".to_owned()
        } else {
            parts.join("-")
        };
        let mut names = [stem.clone()]
            .into_iter()
            .chain((2..).map(|n| format!("{stem}-{n}")));
        let name = names.find(|name| named.iter().all(|taken| taken.0 != *name));
        named.push((name.unwrap_or_default(), value));
    }
    named
}

fn quoted(text: &str) -> toml::Value {
    text.into()
}

/// The key `listen` takes no host name.
fn listen(endpoint: &str) -> String {
    match (endpoint.parse::<SocketAddr>(), endpoint.rsplit_once(':')) {
        (Err(_), Some((_, port))) => format!("listen = \"0.0.0.0:{port}\"\n"),
        (Ok(_), _) | (_, None) => format!("listen = \"{endpoint}\"\n"),
    }
}

impl Plan<'_> {
    fn node(&self, place: Option<Place<'_>>) -> &str {
        let found = self.nodes.iter().find(|node| Some(node.1) == place);
        found.map_or("", |node| &node.0)
    }

    fn topology(&self) -> String {
        let mut text = String::new();
        for (node, _) in &self.nodes {
            text += &format!("[nodes.{node}]\n");
        }
        for (service, Monitored { instances, .. }) in &self.services {
            let replicas = instances.len() - 1;
            // A primary that needs its only replica would take no write after a failover.
            let mode = if replicas > 1 {
                "strict"
            } else {
                "synchronous"
            };
            text += &format!(
                "\n[services.{service}]\nkind = \"primary\"\nmode = \"{mode}\"\nreplicas = {replicas}\n\
                 [services.{service}.instances]\n"
            );
            for (place, endpoint) in places(instances).zip(instances) {
                text += &format!("{} = \"{endpoint}\"\n", self.node(Some(place)));
            }
        }
        text
    }

    fn server(&self, own: &Endpoint) -> String {
        let setup = self.setup;
        let names = self
            .services
            .iter()
            .map(|(service, monitored)| format!("{} = \"{service}\"", quoted(&monitored.name)));
        let addresses = (1..)
            .zip(&setup.sentinels)
            .map(|(id, at)| format!("{id} = \"{at}\""));
        let mut text = format!(
            "# Add this table to the file of the server that replaces the Sentinel at {own}.\n\
             [sentinel]\n{}names = {{ {} }}\n",
            listen(own.as_str()),
            names.collect::<Vec<_>>().join(", "),
        );
        let port = |endpoint: &Endpoint| endpoint.as_str()[host(endpoint).len()..].to_owned();
        if setup
            .sentinels
            .iter()
            .any(|sentinel| port(sentinel) != port(own))
        {
            let addresses = addresses.collect::<Vec<_>>().join(", ");
            text += &format!(
                "# The numbers must be the servers' ids.\naddresses = {{ {addresses} }}\n"
            );
        }
        if setup.is_half_open() {
            return text
                + "# The Sentinels asked clients for no password.\npublic = true\n"
                + &self.port_tls();
        }
        if let Some(user) = setup.users.first().filter(|user| *user != "default") {
            text += &format!("username = {}\n", quoted(user));
        }
        let has_password = setup.get("requirepass").or(setup.get("aclfile")).is_some();
        text += if has_password || !setup.users.is_empty() {
            "# Put the password of the Sentinels into this file.\npassword_file = \"/etc/tenure/sentinel-password\"\n"
        } else {
            "# The Sentinels asked for no password.\npublic = true\n"
        };
        text + &self.port_tls()
    }

    fn port_tls(&self) -> String {
        let with_ca = self
            .setup
            .get("tls-auth-clients")
            .is_none_or(|value| value == "yes");
        self.setup
            .get("tls-port")
            .map(|_| self.tls(with_ca))
            .unwrap_or_default()
    }

    fn tls(&self, with_ca: bool) -> String {
        let keys = [
            ("cert_file", "tls-cert-file"),
            ("key_file", "tls-key-file"),
            ("ca_file", "tls-ca-cert-file"),
        ];
        let keys = keys.into_iter().take(2 + usize::from(with_ca));
        // A missing file must stop the server. Without `ca_file` the server would admit clients
        // without a certificate.
        let file = |theirs| quoted(self.setup.get(theirs).unwrap_or("NAME THIS FILE"));
        let pairs: Vec<_> = keys
            .map(|(ours, theirs)| format!("{ours} = {}", file(theirs)))
            .collect();
        format!("tls = {{ {} }}\n", pairs.join(", "))
    }

    fn agent(&self, cluster: &str, node: &str, place: Place<'_>) -> String {
        let at =
            |(host, count): Place<'_>, port: usize| format!("{host}:{}", port + count * PORT_STEP);
        let servers: Vec<_> = places(&self.setup.sentinels)
            .map(|place| at(place, API_PORT))
            .collect();
        let pledges = at(place, PLEDGE_PORT);
        let mut text = format!(
            "cluster = \"{cluster}\"\nservers = {servers:?}\nnode = \"{node}\"\n\
             state_dir = \"/var/lib/tenure-agent/{node}\"\n\n[pledge]\n{}advertise = \"{pledges}\"\n",
            listen(&pledges)
        );
        for (
            service,
            Monitored {
                instances,
                settings,
                renamed,
                ..
            },
        ) in &self.services
        {
            let Some((_, endpoint)) = places(instances)
                .zip(instances)
                .find(|placed| placed.0 == place)
            else {
                continue;
            };
            text += &format!(
                "\n[[services]]\nname = \"{service}\"\ndriver = \"redis\"\nendpoint = \"{endpoint}\"\n[services.settings]\n"
            );
            if let Some(user) = settings
                .get("auth-user")
                .and_then(|arguments| arguments.first())
            {
                text += &format!(
                    "# Give this user the rights that docs/reference/redis.md lists.\nusername = {}\n",
                    quoted(user)
                );
            }
            if settings.contains_key("auth-pass") {
                text += &format!(
                    "# Put the value of auth-pass into this file.\npassword_file = \"/etc/tenure/{service}-password\"\n"
                );
            }
            if !renamed.is_empty() {
                let names = renamed
                    .iter()
                    .map(|command| format!("{} = \"NAME THIS COMMAND\"", quoted(command)));
                text += &format!("renamed = {{ {} }}\n", Vec::from_iter(names).join(", "));
            }
            if self.setup.get("tls-replication") == Some("yes") {
                text += &self.tls(true);
            }
            let proxy = self.proxy_of(endpoint);
            text += &format!(
                "\n[[proxies]]\nservice = \"{service}\"\n{}publish = \"{proxy}\"\n",
                listen(&proxy)
            );
        }
        text
    }

    /// The address of the durable proxy beside an instance. All have the same distance, so that no
    /// two get the same port.
    fn proxy_of(&self, instance: &Endpoint) -> String {
        let moved = |endpoint: &Endpoint, by: i16| {
            let port: u16 = endpoint.as_str()[host(endpoint).len() + 1..].parse().ok()?;
            Some(format!(
                "{}:{}",
                host(endpoint),
                port.checked_add_signed(by)?
            ))
        };
        let instances = || {
            self.setup
                .monitored
                .iter()
                .flat_map(|monitored| &monitored.instances)
        };
        let is_free = |address: String| {
            instances()
                .chain(&self.setup.sentinels)
                .all(|endpoint| endpoint.as_str() != address)
        };
        let mut distances = [1, 10_000].into_iter().chain((-1_000..0).rev());
        let distance = distances
            .find(|by| instances().all(|endpoint| moved(endpoint, *by).is_some_and(is_free)));
        distance
            .and_then(|by| moved(instance, by))
            .unwrap_or_default()
    }

    fn connecting(&self) -> Vec<String> {
        let line = |Monitored {
                        name, instances, ..
                    }: &Monitored| {
            format!(
                "Applications must reach {name} through the durable proxies at {}, or a failover can lose their writes. \
                 Sentinel clients are sent there, so open these ports to them before the move.",
                Vec::from_iter(instances.iter().map(|instance| self.proxy_of(instance))).join(", ")
            )
        };
        self.setup.monitored.iter().map(line).collect()
    }

    fn general_notes(&self) -> Vec<String> {
        let setup = self.setup;
        let general = [
            (
                true,
                "Each agent needs a credentials file. Run `tenure invite node`, and then `tenure join` on \
                 the node. docs/guides/sentinel.md has the steps.",
            ),
            (
                true,
                "sentinel.conf does not contain replica-priority. Set preference = 0 for a replica that \
                 must never be primary.",
            ),
            (
                setup
                    .sentinels
                    .iter()
                    .any(|sentinel| host(sentinel) == UNKNOWN_HOST),
                "sentinel.conf does not contain the address of its own host. Repeat the import with --host.",
            ),
            (
                setup.sentinels.len() < 3,
                "sentinel.conf lists fewer than three Sentinels. Tenure needs three servers to survive the \
                 loss of one.",
            ),
            (
                setup.users.len() > 1 || setup.get("aclfile").is_some(),
                "Tenure's Sentinel port supports only one user. Check sentinel.username.",
            ),
            (
                setup.is_half_open(),
                "Tenure's Sentinel port supports only one user. The generated files keep the user without a password.",
            ),
            (
                setup.get("tls-key-file-pass").is_some(),
                "Tenure cannot read an encrypted key (tls-key-file-pass). Give it a decrypted copy that \
                 only it can read.",
            ),
            (
                setup
                    .monitored
                    .iter()
                    .any(|monitored| !monitored.renamed.is_empty()),
                "The new names from rename-command are secrets, so they are not printed. Put them into \
                 `renamed` in each agent's file.",
            ),
            (
                setup.get("tls-port").and(setup.get("port")).is_some(),
                "Tenure has one Sentinel port. These files keep the one with TLS.",
            ),
            (
                setup
                    .get("announce-ip")
                    .or(setup.get("announce-port"))
                    .is_some(),
                "These files listen at the announced addresses. Behind NAT, correct each key `listen`.",
            ),
        ];
        let due = general.iter().filter(|note| note.0);
        due.map(|note| note.1.to_owned()).collect()
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = self.general_notes();
        for Monitored {
            name,
            instances,
            settings,
            ..
        } in &self.setup.monitored
        {
            notes.push(match instances.len() {
                1 => format!("{name} has no known replica. Import the file of a running Sentinel."),
                2 => format!("{name} has one replica, so it gets the mode synchronous. Writes wait for that replica, and go on \
                     without it while it is away."),
                _ => format!("{name} gets the mode strict, so its primary takes writes only while a replica is connected. If \
                     its min-replicas-to-write is above 1, change the mode to strict:N. For a cache, change it to asynchronous."),
            });
            let left_out = LEFT_OUT
                .iter()
                .filter(|setting| settings.contains_key(setting.0));
            notes.extend(
                left_out.map(|(key, advice)| format!("{key} of {name} is left out. {advice}.")),
            );
        }
        // The leader adopts a running primary only when an operator names it after its agent has
        // started.
        for (service, monitored) in &self.services {
            let node = self.node(places(&monitored.instances).next());
            notes.push(format!("When the agents are running, tell Tenure the current primary: tenure service start {service} \
                 --on {node}"));
        }
        notes
    }
}
