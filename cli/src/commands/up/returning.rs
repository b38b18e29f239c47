//! What `up` does on a machine that has joined: it starts the processes, and checks that the
//! cluster still accepts the machine.

use super::Up;
use crate::commands::{check::Checked, local_server};
use crate::{exit::CommandError, home::Reach, output::remark};
use std::time::Duration;
use tenure_client::ops::{Ops, OpsErrorKind, WhichNodes, find_node, values};
use tenure_client::{Client, Consistency, Credentials, Error};
use tenure_core::health::Severity;
use tenure_core::records::NodeRecord;
use tenure_core::state::topology::TopologyNode;
use tenure_core::state::{Command, RecordKind};
use tenure_core::values::NodeName;
use tenure_server::{Server, ServerConfig};
use tokio::time::{Instant, sleep};

const ASK_EVERY: Duration = Duration::from_millis(300);

/// How a machine that has joined stands with its cluster. A token would repair each error.
pub(super) enum Standing {
    In,
    /// The list makes it a server, but it is only a node.
    LacksServer(CommandError),
    /// The cluster refuses its server or its node. An admin may have wanted that.
    LockedOut(CommandError),
}

fn locked_out(why: &str, remedy: &str) -> Standing {
    let what = format!(
        "{why}. To let it in again, {remedy} on another server, and give the token with --token-file"
    );
    Standing::LockedOut(CommandError::new(OpsErrorKind::Refused, what))
}

impl Up<'_> {
    /// Whether this machine has an identity, or had one. Fails if that is of another cluster.
    pub(super) fn has_joined(&self) -> Result<bool, CommandError> {
        let of_server = self.server()?.map(|config| config.cluster().to_owned());
        let of_node = Credentials::load(self.setup.node_files()?.0).ok();
        let own = of_server.or(of_node.map(|credentials| credentials.cluster()));
        match own.as_deref() {
            Some(other) if other != self.args.cluster.as_str() => {
                Err(CommandError::invalid(format!(
                    "this machine belongs to the cluster {other}, not to {}. Check the name of the cluster, and the list of \
                 its machines",
                    self.args.cluster
                )))
            }
            own => Ok(own.is_some()),
        }
    }

    pub(super) fn server(&self) -> Result<Option<ServerConfig>, CommandError> {
        let file = self.setup.home.server();
        let config = file.exists().then(|| ServerConfig::load(&file));
        config.transpose().map_err(CommandError::invalid)
    }

    pub(super) async fn resume(&mut self) -> Result<Standing, CommandError> {
        let name = self.name()?;
        if let Some(given) = self
            .args
            .machine
            .name
            .as_ref()
            .filter(|given| **given != name)
        {
            return Err(CommandError::invalid(format!(
                "this machine has joined as {name}, and a node cannot be renamed to {given}. Give --name {name}"
            )));
        }
        if let Some(standing) = self.server()?.and_then(|own| self.check_server(&own)) {
            return Ok(standing);
        }
        self.follow_address().await?;
        self.start_and_await_server().await?;
        let (credentials, agent) = self.setup.node_files()?;
        // Without a quorum, only a running agent keeps its primary in service.
        if agent.is_some_and(|agent| agent.joined_as().is_some()) && self.setup.units.is_some() {
            self.setup.start("agent")?;
        }
        if let Ok(of_node) = Credentials::load(&credentials)
            && let Err(why) = self.reach_leader_as(Some(of_node)).await
        {
            if why.shown.kind != OpsErrorKind::Denied {
                return Err(why);
            }
            let why = format!("the cluster refuses the node of this machine ({why})");
            return Ok(locked_out(
                &why,
                &format!("run `tenure invite node {name} --replace`"),
            ));
        }
        let client = self.reach_leader().await?;
        match self.server()? {
            Some(server) => self.announce_address(&client, &server).await?,
            None if self.machines.is_server(self.machines.own) => {
                let because = "its place in the list makes it a server, and it has none";
                return Ok(Standing::LacksServer(self.needs_token(because)));
            }
            None => {}
        }
        let identity = format!("node {name} of {}", self.args.cluster);
        self.setup.report.found(identity, self.setup.home.agent());
        let (ops, further, address) = (client.ops(), self.further(), self.machines.address.clone());
        self.count_machines(&ops).await?;
        match !credentials.exists() && self.is_successor(&ops, &name).await? {
            true => self.setup.take_place_of(&name, &further, address).await?,
            false => self.setup.go_further(&further, address).await?,
        }
        Ok(Standing::In)
    }

    /// A first server that was started without its data would found a second cluster.
    fn check_server(&self, server: &ServerConfig) -> Option<Standing> {
        let invite = format!("run `{}`", self.invite_command());
        if !server.credentials_file().exists() && !server.ca_keys_file().exists() {
            let (id, data) = (server.server(), server.data_dir().display());
            let why = format!("the data of this machine's server are missing in {data}");
            return Some(locked_out(
                &why,
                &format!("run `tenure raft remove {id}` and then {invite}"),
            ));
        }
        let why = "this machine's server is no longer part of the cluster";
        Server::check_not_out(server)
            .err()
            .map(|_| locked_out(why, &invite))
    }

    /// Warns of listed machines that have yet to join. They need a token from a server like this
    /// one, so nothing here may wait for them.
    async fn count_machines(&mut self, ops: &Ops) -> Result<(), CommandError> {
        if self.server()?.is_none() {
            return Ok(());
        }
        let own = usize::from(!self.setup.home.agent().exists());
        let joined = ops.nodes(WhichNodes::Present).await?.len() + own;
        let listed = self.machines.all.len();
        if joined < listed {
            self.setup.are_all_invited = false;
            let what = format!(
                "only {joined} of the {listed} listed machines have joined. Run this command on the others"
            );
            let check = Checked::new(Severity::Warning, &self.args.cluster, what);
            self.setup.report.checks.push(check);
        }
        Ok(())
    }

    /// Whether this machine's server belongs to the node of this name, whose key the machine lacks.
    async fn is_successor(&self, ops: &Ops, name: &NodeName) -> Result<bool, CommandError> {
        let intended = std::fs::read_to_string(self.setup.home.succession());
        Ok(intended.is_ok_and(|node| node == name.as_str()) || self.is_linked(ops, name).await?)
    }

    async fn is_linked(&self, ops: &Ops, name: &NodeName) -> Result<bool, CommandError> {
        let own = self.server()?.map(|config| config.server().0);
        let mut servers = ops.status().await?.servers.into_iter();
        Ok(servers.any(|server| Some(server.id) == own && server.node.as_ref() == Some(name)))
    }

    /// Labels the node with its server, unless a database shows that they share a machine. Without
    /// that, the server would stay in the cluster when the machine is replaced.
    pub(super) async fn link_server(&mut self) -> Result<(), CommandError> {
        let Some(id) = self.server()?.map(|config| config.server()) else {
            return Ok(());
        };
        let (ops, name) = (self.reach_leader().await?.ops(), self.name()?);
        let state = ops.state(&[RecordKind::Node], &[]).await?;
        let node = find_node(&state, &(&name).into())?;
        let is_labelled = node.labels.get(NodeRecord::SERVER_LABEL).is_some();
        if (self.args.machine.adopt && !is_labelled) || self.is_linked(&ops, &name).await? {
            return Ok(());
        }
        let now = TopologyNode {
            labels: node.labels.clone(),
            ..TopologyNode::default()
        };
        let label = (
            format!("labels.{}", NodeRecord::SERVER_LABEL),
            id.to_string(),
        );
        let command = Command::UpdateNode {
            node: node.id.into(),
            expected: node.modified,
            zone: node.zone.clone(),
            labels: values::assign(now, &[label], "a node")?.labels,
            weight: node.weight,
        };
        ops.client().admin().execute(command).await?;
        let _dropped_later_anyway = ops.client().clone().close().await;
        self.setup
            .report
            .changed(format!("Labelled {name} as the node of server {id}."));
        Ok(())
    }

    pub(super) async fn start_and_await_server(&mut self) -> Result<(), CommandError> {
        let (context, Some(server)) = (self.setup.context, self.server()?) else {
            return Ok(());
        };
        if self.setup.units.is_some() {
            return self.setup.start("server");
        }
        let (until, mut has_asked) = (Instant::now() + self.args.wait, false);
        while local_server::own_server(&server, context).await.is_none() {
            if Instant::now() >= until {
                let why = "this machine's server is not running. Start it with `tenure server`, and run this command again";
                return Err(CommandError::local(why));
            }
            if !std::mem::replace(&mut has_asked, true) && !context.out.json {
                remark("Waiting for this machine's server. Start it with `tenure server`.");
            }
            sleep(ASK_EVERY).await;
        }
        context.restart_time_limit();
        Ok(())
    }

    pub(super) async fn reach_leader(&self) -> Result<Client, CommandError> {
        let reached = self.reach_leader_as(None).await;
        reached.map_err(|why| match why.shown.kind == OpsErrorKind::Denied {
            true => CommandError::new(
                OpsErrorKind::Refused,
                format!("the cluster refuses this machine ({why})"),
            ),
            false => why,
        })
    }

    /// A client that is not the command's own, because the cluster may refuse its identity. By
    /// default that is the identity of any command on this machine.
    async fn reach_leader_as(
        &self,
        credentials: Option<Credentials>,
    ) -> Result<Client, CommandError> {
        let context = self.setup.context;
        let reach = Reach::find(&context.global).await?;
        let listed = self.machines.all.iter().enumerate();
        let listed = listed.filter(|(machine, _)| self.machines.is_server(*machine));
        let servers = reach.servers.iter().cloned();
        let servers = servers.chain(listed.map(|(_, api)| api.to_string()));
        let mut options = context.options(&reach)?.for_any_distance();
        if credentials.is_some() {
            options = options.with_credentials(credentials);
        }
        let client = Client::new(std::collections::BTreeSet::from_iter(servers), options)?;
        let until = Instant::now() + context.global.deadline();
        loop {
            match client.admin().status(Consistency::Linearizable).await {
                Ok(_) => return Ok(client),
                Err(
                    why @ Error::Refused {
                        denied: Some(_), ..
                    },
                ) => return Err(CommandError::new(OpsErrorKind::Denied, why)),
                Err(why) if Instant::now() >= until => {
                    return Err(CommandError::new(
                        OpsErrorKind::Unreachable,
                        format!(
                            "this machine reaches no majority of the cluster's servers ({why}). Start them, and check the \
                             network. If most of them are lost for good, run `tenure recover` on a server that is left"
                        ),
                    ));
                }
                Err(_) => sleep(ASK_EVERY).await,
            }
        }
    }
}
