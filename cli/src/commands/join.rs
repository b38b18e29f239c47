//! `init` and `join`: give this machine an identity, and write its configuration.

use super::Context;
use super::address::{self, Address};
use super::adopt::{self, AdoptArgs, AdoptionOptions};
use super::setup::{Predecessor, Setup};
use crate::adoption::AdoptionRecord;
use crate::exit::{CommandError, Exit};
use crate::home::Home;
use crate::own_file::{PRIVATE, write_own};
use clap::Args;
use std::{
    fs,
    io::Write,
    net::{SocketAddr, TcpListener},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};
use tenure_agent::AgentConfig;
use tenure_client::access::{Enrolled, Invitation, JoinDetails, TokenOptions};
use tenure_client::ops::find_node;
use tenure_client::{Credentials, Options};
use tenure_core::access::{AccessRole, Principal};
use tenure_core::records::Pin;
use tenure_core::state::{Command, RecordKind};
use tenure_core::values::{NodeName, grammar};
use tenure_host::secret;
use tenure_server::ServerConfig;

/// The usual ports of a server's API, and of an agent's pledges.
pub(super) const API_PORT: u16 = 7400;
const PLEDGE_PORT: u16 = 7421;
/// How many servers the join token of `init` is for, with the first.
const SERVERS: usize = 3;

/// What else a machine becomes.
#[derive(Debug, Args)]
pub(super) struct FurtherArgs {
    /// Make this server's machine a node too
    #[arg(long)]
    pub(super) node: bool,
    #[command(flatten)]
    pub(super) machine: MachineArgs,
}

/// How a machine appears in the cluster.
#[derive(Debug, Clone, Args)]
pub(super) struct MachineArgs {
    /// Make this machine a node, and run `tenure adopt`
    #[arg(long)]
    pub(super) adopt: bool,
    /// Name of the node, if neither the join token nor agent.toml has one [default: the host's
    /// name]
    #[arg(long)]
    pub(super) name: Option<NodeName>,
    /// IP address or host name at which other machines reach this one, if that is not one of its
    /// own, as behind NAT
    #[arg(long, value_name = "HOST")]
    pub(super) advertise: Option<String>,
    #[command(flatten)]
    adoption: AdoptionOptions,
}

impl MachineArgs {
    pub(super) fn check(&self) -> Result<(), CommandError> {
        if self.adopt || self.adoption == AdoptionOptions::default() {
            return Ok(());
        }
        Err(CommandError::invalid(
            "the options of the adoption need --adopt",
        ))
    }
}

/// A new cluster.
#[derive(Debug, Args)]
#[command(after_help = "\
This command creates the cluster's certificate authority (CA) and writes server.toml. With the
package, it also starts the server, and prints a join token for two more. It is safe to run it again.

When run as root, it writes to /etc/tenure and /var/lib/tenure. Other users get ~/.config/tenure and
~/.local/state/tenure. Set TENURE_DIR to use one other directory for both.

Example:
  tenure init prod-1 --address 10.0.0.1
  tenure init prod-1 --address db-1.example.com --adopt")]
pub struct InitArgs {
    /// Name of the cluster
    cluster: NodeName,
    /// IP address or host name of this machine, at which other machines reach it
    #[arg(long, value_name = "HOST")]
    address: String,
    /// Port for clients and agents; Raft uses the next port
    #[arg(long, default_value_t = API_PORT, value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: u16,
    #[command(flatten)]
    further: FurtherArgs,
}

/// A join token to use.
#[derive(Debug, Args)]
#[command(after_help = "\
The join token determines whether you join as a server, a node or a user. Each gets a credentials
file. A server also gets a server.toml, and a node gets an agent.toml unless it has one. With the
package, the command starts them too. If this machine has joined that cluster already, nothing changes
and the exit code is 0. A token of another cluster is refused.

Other users of this machine can see command arguments, so scripts should pass the token in
TENURE_JOIN_TOKEN.

Example:
  tenure join tenure1-AwGx
  tenure join tenure1-BQDw --adopt
  tenure join tenure1-AQFk --out shop.pem")]
pub struct JoinArgs {
    /// The join token that `tenure invite` printed
    #[arg(env = "TENURE_JOIN_TOKEN", hide_env_values = true)]
    pub(super) token: String,
    /// IP address or host name of this machine, at which other machines reach it [default: the one
    /// on the route to the servers]
    #[arg(long, value_name = "HOST")]
    pub(super) address: Option<String>,
    /// Port on which a server listens for clients [default: 7400], or an agent for other agents
    /// [default: 7421]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..65_535))]
    pub(super) port: Option<u16>,
    /// Write the credentials of a user or node to this file, and write no configuration
    #[arg(long, value_name = "FILE", conflicts_with_all = ["node", "adopt"])]
    pub(super) out: Option<PathBuf>,
    /// Replace the existing credentials of a user or node, or a server that is no longer part of
    /// the cluster
    #[arg(long)]
    pub(super) again: bool,
    /// Whether to refuse the name of a node whose agent is heard, whatever the token allows.
    #[arg(skip)]
    pub(super) spares_living: bool,
    #[command(flatten)]
    pub(super) further: FurtherArgs,
}

impl JoinArgs {
    fn address(&self, invitation: &Invitation) -> Result<Address, CommandError> {
        Address::find(self.address.as_deref(), invitation.servers())?
            .advertising(self.further.machine.advertise.as_deref())
    }
}

pub(super) async fn init(args: &InitArgs, context: &Context) -> Result<Exit, CommandError> {
    args.further.machine.check()?;
    let mut setup = Setup::new(context);
    let result = setup.init(args).await;
    setup.report.finish(result, context)
}

pub(super) async fn join(args: JoinArgs, context: &Context) -> Result<Exit, CommandError> {
    args.further.machine.check()?;
    let mut setup = Setup::new(context);
    let result = setup.join(&args).await;
    setup.report.finish(result, context)
}

impl<'a> Setup<'a> {
    pub(super) async fn join(&mut self, args: &JoinArgs) -> Result<(), CommandError> {
        let invitation = Invitation::parse(&args.token)?.through(&self.context.global.server);
        match invitation.role() {
            AccessRole::Server => self.join_as_server(args, &invitation).await?,
            AccessRole::Node => self.join_as_node(args, &invitation).await?,
            AccessRole::Reader | AccessRole::Service | AccessRole::Operator | AccessRole::Admin => {
                return self.join_as_user(args, &invitation).await;
            }
        }
        if self.report.has_changed() && args.out.is_none() {
            let own = args.address(&invitation)?.ip;
            self.state_address_unless_upgrading(own).await?;
        }
        Ok(())
    }

    /// Writes the files of a new cluster's first server, unless they are there.
    pub(super) fn set_up_first_server(
        &mut self,
        cluster: &NodeName,
        address: &Address,
        port: u16,
    ) -> Result<ServerConfig, CommandError> {
        let (raft, api) = (address.endpoint(port + 1)?, address.endpoint(port)?);
        let text = server_text(&self.home, cluster.as_str(), 1, address, port)?
            + &format!("servers = [{{ id = 1, raft = \"{raft}\", api = \"{api}\" }}]\n");
        let file = self.home.server();
        let config = ServerConfig::parse(&file, &text).map_err(CommandError::invalid)?;
        if file.exists() {
            let present = ServerConfig::load(&file).map_err(CommandError::invalid)?;
            if present.cluster() != config.cluster()
                || !config
                    .listens()
                    .iter()
                    .all(|address| present.listens().contains(address))
            {
                return Err(has_server(&self.home));
            }
            self.report
                .found(format!("server {} of {cluster}", present.server()), file);
        } else {
            if config.credentials_file().exists() {
                return Err(has_server(&self.home));
            }
            check_server_ports(address, port)?;
            // An interrupted run may have left the key.
            if !config.ca_keys_file().exists() {
                tenure_server::new_ca(&config.ca_keys_file()).map_err(CommandError::local)?;
            }
            create(&file, &text)?;
            self.report.set_up(format!("server 1 of {cluster}"), file);
        }
        Ok(config)
    }

    async fn init(&mut self, args: &InitArgs) -> Result<(), CommandError> {
        self.home.require_rights()?;
        let address = Address::find(Some(&args.address), &[])?
            .advertising(args.further.machine.advertise.as_deref())?;
        let config = self.set_up_first_server(&args.cluster, &address, args.port)?;
        self.start("server")?;
        if self.units.is_none() && !config.credentials_file().exists() {
            let next = match args.further.node || args.further.machine.adopt {
                true => "Then run this command again, which needs the server for the rest.",
                false => {
                    "Then create a join token for two more servers with `tenure invite server --uses 2`."
                }
            };
            self.report.next.push(next.to_owned());
            return Ok(());
        }
        self.invite_servers(&args.further).await?;
        let own = address.ip;
        self.go_further(&args.further, address).await?;
        if self.report.has_changed() {
            self.state_address_unless_upgrading(own).await?;
        }
        Ok(())
    }

    /// The token is kept, so that a playbook gets one in each run, and no unused ones pile up.
    async fn invite_servers(&mut self, further: &FurtherArgs) -> Result<(), CommandError> {
        let (ops, file) = (
            self.context.ops().await?,
            self.home.config.join("join-token"),
        );
        let who = ops.who().await?;
        let count = |kind| {
            who.iter()
                .filter(|entry| {
                    entry.kind == kind && entry.role == "server" && entry.standing != "ended"
                })
                .count()
        };
        let missing = SERVERS.saturating_sub(count("server"));
        let mut token = secret::passphrase(&file).ok();
        if missing > 0 && (token.is_none() || count("invite") == 0) {
            let options = TokenOptions::new(AccessRole::Server, "").with_uses(missing as u32);
            let new = token.insert(ops.client().access().invite(&options).await?);
            secret::write(&file, new.as_bytes()).map_err(CommandError::local)?;
            self.report.changed("Created a join token for the other servers. It is valid for an hour; keep it secret.");
        }
        if let Some(token) = token.as_ref().filter(|_| missing > 0) {
            let mut flags = match (further.machine.adopt, further.node) {
                (true, _) => format!(" --adopt{}", further.machine.adoption.for_other_machines()),
                (false, true) => " --node".to_owned(),
                (false, false) => String::new(),
            };
            flags.extend(
                further
                    .machine
                    .advertise
                    .as_ref()
                    .map(|_| " --advertise HOST"),
            );
            self.report
                .next
                .push("Next, run this on the other two machines:".to_owned());
            self.report
                .next
                .push(format!("  tenure join {token}{flags}"));
        }
        self.report.token = token;
        Ok(())
    }

    /// Starts the unit of a process. Without the package, it tells the operator to start the
    /// process.
    pub(super) fn start(&mut self, process: &str) -> Result<(), CommandError> {
        self.home.hand_over()?;
        match self.units {
            Some(units) if units.start(&format!("tenure-{process}"))? => {
                self.report.changed(format!("Started tenure-{process}."))
            }
            Some(_) => {}
            None => self.report.next.push(format!(
                "Start the {process} with `{}`, unless it is running.",
                self.home.start(process)
            )),
        }
        Ok(())
    }

    pub(super) async fn go_further(
        &mut self,
        further: &FurtherArgs,
        address: Address,
    ) -> Result<(), CommandError> {
        if further.node || further.machine.adopt {
            self.become_node(
                further.machine.name.as_ref(),
                Some(address),
                Predecessor::None,
            )
            .await?;
            self.adopt_or_start(further).await?;
        }
        Ok(())
    }

    async fn adopt_or_start(&mut self, further: &FurtherArgs) -> Result<(), CommandError> {
        if further.machine.adopt {
            return adopt::all(&AdoptArgs::with(further.machine.adoption.clone()), self).await;
        }
        let next = format!(
            "Run `tenure adopt` to find the databases on this node, or list them under [[services]] in {}.",
            self.home.agent().display()
        );
        self.report
            .next
            .extend(self.report.has_changed().then_some(next));
        self.start("agent")
    }

    /// Makes a server's machine a node, unless it is one. A server is an admin, so it invites
    /// itself.
    pub(super) async fn become_node(
        &mut self,
        name: Option<&NodeName>,
        address: Option<Address>,
        predecessor: Predecessor,
    ) -> Result<(), CommandError> {
        let (path, config) = self.node_files()?;
        if config.is_some() && path.exists() {
            return Ok(());
        }
        let of_server = || {
            let (_, listen) = *ServerConfig::load(&self.home.server())
                .ok()?
                .listens()
                .first()?;
            Some(listen.ip())
                .filter(|ip| !ip.is_unspecified())
                .or_else(address::outward)
        };
        let address = address.or_else(|| of_server().map(Address::from)).ok_or_else(|| CommandError::invalid(format!(
            "{} does not exist, so this machine is not a node yet. Get a join token with `tenure invite node`, and run \
             `tenure join` here first",
            self.home.agent().display()
        )))?;
        let name = config
            .as_ref()
            .map(AgentConfig::node)
            .or(name)
            .cloned()
            .map_or_else(crate::home::host_name, Ok)?;
        // An interrupted run may have left the identity.
        let credentials = if path.exists() {
            Credentials::load(&path)?
        } else {
            let options = TokenOptions::new(AccessRole::Node, name.as_str())
                .with_replaces(predecessor == Predecessor::Replaced)
                .with_valid(self.context.global.time_limit());
            let token = self
                .context
                .ops()
                .await?
                .client()
                .access()
                .invite(&options)
                .await?;
            self.enrol(&Invitation::parse(&token)?, JoinDetails::Invited, &path)
                .await?
                .credentials
        };
        self.configure_agent(&credentials, name.as_str(), &address, PLEDGE_PORT)
    }

    async fn join_as_server(
        &mut self,
        args: &JoinArgs,
        invitation: &Invitation,
    ) -> Result<(), CommandError> {
        if args.out.is_some() {
            return Err(CommandError::invalid(
                "this join token is for a server, which cannot use --out",
            ));
        }
        self.home.require_rights()?;
        let (file, path) = (
            self.home.server(),
            ServerConfig::credentials_file_in(&self.home.data.join("server")),
        );
        let (address, port) = (args.address(invitation)?, args.port.unwrap_or(API_PORT));
        if args.again && (file.exists() || path.exists()) {
            self.replace_server(invitation, &address, port, &path)
                .await?;
        }
        if file.exists() && !path.exists() {
            return Err(has_server(&self.home));
        }
        let (of_node, _) = self.node_files()?;
        self.refuse_other_cluster(invitation, &[&path, &of_node])?;
        // An interrupted run may have left the identity.
        if !path.exists() {
            check_server_ports(&address, port)?;
            if let Some(node) = invitation.successor_of() {
                write_own(&self.home.succession(), node.as_str(), PRIVATE)?;
            }
            let place = JoinDetails::Server {
                raft: address.endpoint(port + 1)?,
                api: address.endpoint(port)?,
            };
            self.enrol(invitation, place, &path).await?;
        }
        let credentials = Credentials::load(&path)?;
        let Principal::Server(id) = credentials.principal() else {
            return Err(CommandError::invalid(format!(
                "{} is not the credentials file of a server",
                path.display()
            )));
        };
        let cluster = credentials.cluster();
        if file.exists() {
            self.found(invitation, &path)?;
        } else {
            create(
                &file,
                &(server_text(&self.home, &cluster, id.0, &address, port)? + "join = true\n"),
            )?;
            self.report
                .set_up(format!("server {id} of {cluster}"), file);
        }
        self.start("server")?;
        match invitation.successor_of() {
            Some(node) => self.take_place_of(node, &args.further, address).await,
            None => self.go_further(&args.further, address).await,
        }
    }

    /// Refuses to replace a server that is, or may be, part of a cluster with a leader.
    async fn check_is_given_up(&self, former: &ServerConfig) -> Result<(), CommandError> {
        let is_running = self
            .units
            .is_some_and(|units| units.is_active("tenure-server"));
        let state = match super::local_server::own_server(former, self.context).await {
            Some(client) if super::local_server::has_leader(&client).await => {
                "is part of a cluster that has a leader"
            }
            None if is_running => "is running but does not answer",
            Some(_) | None => return Ok(()),
        };
        Err(CommandError::invalid(format!(
            "server {} on this machine {state}, so it was not replaced. If you mean to give up its cluster, stop \
             that cluster's servers first",
            former.server()
        )))
    }

    /// Sets this machine's former server aside, and puts the identity of a new one at `path`.
    ///
    /// The cluster must accept the new server first. It refuses a used token, and an address that
    /// one of its servers has, so a repeated command ends no server that works.
    async fn replace_server(
        &mut self,
        invitation: &Invitation,
        address: &Address,
        port: u16,
        path: &Path,
    ) -> Result<(), CommandError> {
        let (file, waiting) = (self.home.server(), self.home.config.join("next-server.pem"));
        if self.units.is_none() {
            check_server_ports(address, port)
                .map_err(|why| why.and("If the former server is running, stop it."))?;
        }
        // An interrupted run may have left the identity.
        if !waiting.exists() {
            // The token may be that of a restore which was made by mistake.
            if let Ok(former) = ServerConfig::load(&file) {
                self.check_is_given_up(&former).await?;
            }
            let place = JoinDetails::Server {
                raft: address.endpoint(port + 1)?,
                api: address.endpoint(port)?,
            };
            self.enrol(invitation, place, &waiting).await?;
        }
        let identity = secret::read(&waiting).map_err(CommandError::local)?;
        if let Some(units) = self.units {
            units.systemctl(&["stop", "tenure-server"])?;
        }
        if file.exists() {
            let before = file.with_extension("toml.before");
            fs::rename(&file, &before).map_err(CommandError::local)?;
            self.report.changed(format!(
                "Renamed the former server.toml to {}.",
                before.display()
            ));
        }
        let directory = self.home.data.join("server");
        let as_server = self.home.act_as_server(&directory)?;
        if directory.exists() {
            let kept = tenure_server::set_aside(&directory).map_err(CommandError::local)?;
            if kept.exists() {
                self.report.changed(format!(
                    "Moved the former server's data to {}.",
                    kept.display()
                ));
            }
        }
        secret::write(path, &identity).map_err(CommandError::local)?;
        drop(as_server);
        fs::remove_file(&waiting).map_err(CommandError::local)
    }

    /// Makes a new server's machine the node that a dead machine was.
    pub(super) async fn take_place_of(
        &mut self,
        node: &NodeName,
        further: &FurtherArgs,
        address: Address,
    ) -> Result<(), CommandError> {
        let ops = self.context.ops().await?;
        // An earlier run of this command may have taken the place already.
        if !self.node_files()?.0.exists() {
            super::replace::refuse_takeover_of_living(&ops, node).await?;
        }
        self.become_node(Some(node), Some(address), Predecessor::Replaced)
            .await?;
        let _never_written = fs::remove_file(self.home.succession());
        let state = ops.state(&[RecordKind::Node, RecordKind::Pin], &[]).await?;
        // The leader's pin keeps a machine out that has missed changes. This one is new.
        let pin = state.pins().get(&find_node(&state, &node.into())?.id);
        self.adopt_or_start(further).await?;
        if let Some(pin) = pin.filter(|pin| pin.reason.as_str() == Pin::AWAY) {
            let (node, expected) = (pin.node.into(), pin.modified);
            ops.client()
                .admin()
                .execute(Command::RemovePin { node, expected })
                .await?;
        }
        Ok(())
    }

    /// Without this, a machine in a cluster of its own would report that it has joined already.
    fn refuse_other_cluster(
        &self,
        invitation: &Invitation,
        files: &[&Path],
    ) -> Result<(), CommandError> {
        let earlier = AdoptionRecord::read(&self.home.agent())
            .ok()
            .and_then(|record| record.cas);
        let mut present = files.iter().filter_map(|file| Credentials::load(file).ok());
        // A server is enough, because the node beside it may wait to join again after a restore.
        let Some(own) = present
            .next()
            .filter(|own| !invitation.is_of_cluster(own, earlier.as_deref()))
        else {
            return Ok(());
        };
        let remedy = match own.principal() {
            Principal::Server(_) => "Run `tenure status` here. If it shows your cluster, leave this machine as it is: \
                 the token's machine has founded a second cluster, and must be rebuilt and invited with `tenure invite \
                 machine NAME --as-server`. If this machine's cluster is the mistake, see \
                 docs/operations/replace-machine.md"
                .to_owned(),
            Principal::Node(_) | Principal::User(_) => {
                "To replace those credentials, join with a token for a node or user, and add --again".to_owned()
            }
        };
        Err(CommandError::invalid(format!(
            "this join token belongs to another cluster, or is older than a rotation of the CA. This machine has joined a \
             cluster named {} as {}, with servers at {}. {remedy}",
            own.cluster(),
            own.principal(),
            grammar::listed(&own.servers())
        )))
    }

    /// The path of the agent's credentials file, and its configuration if it has one.
    pub(super) fn node_files(&self) -> Result<(PathBuf, Option<AgentConfig>), CommandError> {
        let file = self.home.agent();
        let config = file
            .exists()
            .then(|| AgentConfig::load(&file))
            .transpose()
            .map_err(CommandError::invalid)?;
        let usual = self.home.data.join("agent/credentials.pem");
        Ok((
            config.as_ref().map_or(usual, AgentConfig::credentials_file),
            config,
        ))
    }

    async fn join_as_node(
        &mut self,
        args: &JoinArgs,
        invitation: &Invitation,
    ) -> Result<(), CommandError> {
        let name = args.further.machine.name.as_ref();
        if args.out.is_some() {
            return self
                .join_to_file(args, invitation, node_details(None, name, invitation)?)
                .await;
        }
        self.home.require_rights()?;
        let (path, config) = self.node_files()?;
        if !args.again {
            let of_server = ServerConfig::credentials_file_in(&self.home.data.join("server"));
            self.refuse_other_cluster(invitation, &[&path, &of_server])?;
        }
        if !path.exists() || args.again {
            let address = args.address(invitation)?;
            if config.is_none() {
                check_free(&[SocketAddr::new(address.ip, 0)])?;
            }
            let mut details = node_details(config.as_ref(), name, invitation)?;
            if let Some(name) = name.filter(|_| args.spares_living && config.is_none()) {
                details = JoinDetails::UnlessHeard(name.clone());
            }
            let enrolled = self.enrol(invitation, details, &path).await?;
            self.configure_agent(
                &enrolled.credentials,
                &enrolled.name,
                &address,
                args.port.unwrap_or(PLEDGE_PORT),
            )?;
        } else if config.is_some() {
            self.found(invitation, &path)?;
        } else {
            return Err(CommandError::local(format!(
                "this node has joined, but {} is missing. Restore that file. If you have no copy of it, run \
                 `tenure join --again` with a join token from `tenure invite node NAME --replace`",
                self.home.agent().display()
            )));
        }
        self.adopt_or_start(&args.further).await
    }

    /// Writes `agent.toml`, unless the machine has one, and records the cluster's CAs.
    fn configure_agent(
        &mut self,
        credentials: &Credentials,
        name: &str,
        address: &Address,
        pledge_port: u16,
    ) -> Result<(), CommandError> {
        let (file, cluster) = (self.home.agent(), credentials.cluster());
        if !file.exists() {
            let servers: Vec<String> = credentials.servers().into_iter().map(Into::into).collect();
            let (state, path) = (
                quoted(&self.home.data.join("agent")),
                quoted(credentials.path()),
            );
            let pledges = SocketAddr::new(address.ip, pledge_port);
            let mut text = format!(
                "cluster = {cluster:?}\nservers = {servers:?}\nnode = {name:?}\nstate_dir = {state}\n\
                 credentials = {path}\npledge.listen = \"{pledges}\"\n"
            );
            if self.home.has_separate_users() {
                text += &format!("proxy_dir = {}\n", quoted(&self.home.data.join("proxy")));
            }
            text.extend(
                address
                    .advertised(pledge_port)
                    .map(|at| format!("pledge.advertise = \"{at}\"\n")),
            );
            create(&file, &text)?;
        }
        AdoptionRecord::change(&file, |record| record.cas = Some(credentials.cas_pem()))?;
        self.report.set_up(
            format!("node {name} of {cluster}"),
            credentials.path().to_owned(),
        );
        Ok(())
    }

    async fn join_as_user(
        &mut self,
        args: &JoinArgs,
        invitation: &Invitation,
    ) -> Result<(), CommandError> {
        if args.further.node || args.further.machine.adopt {
            return Err(CommandError::invalid(
                "this join token is for a user, so it cannot make this machine a node",
            ));
        }
        self.join_to_file(args, invitation, JoinDetails::Invited)
            .await
    }

    /// Writes only a credentials file.
    async fn join_to_file(
        &mut self,
        args: &JoinArgs,
        invitation: &Invitation,
        place: JoinDetails,
    ) -> Result<(), CommandError> {
        let path = args.out.clone().unwrap_or_else(|| self.home.credentials());
        if path.exists() && !args.again {
            self.refuse_other_cluster(invitation, &[&path])?;
            return self.found(invitation, &path);
        }
        let Enrolled {
            credentials, name, ..
        } = self.enrol(invitation, place, &path).await?;
        self.report.next.push(match args.out {
            Some(_) => format!(
                "To use these credentials, set TENURE_CREDENTIALS={}",
                path.display()
            ),
            None => "To test your access, run `tenure status`.".to_owned(),
        });
        let kind = if invitation.role().is_of_users() {
            "user"
        } else {
            "node"
        };
        self.report
            .set_up(format!("{kind} {name} of {}", credentials.cluster()), path);
        Ok(())
    }

    async fn enrol(
        &self,
        invitation: &Invitation,
        place: JoinDetails,
        path: &Path,
    ) -> Result<Enrolled, CommandError> {
        let options = Options::default()
            .for_any_distance()
            .with_deadline(self.context.global.deadline());
        Ok(invitation.join(place, path, options).await?)
    }

    fn found(&mut self, invitation: &Invitation, path: &Path) -> Result<(), CommandError> {
        let credentials = Credentials::load(path)?;
        if invitation.role() == AccessRole::Server
            && let Ok(config) = ServerConfig::load(&self.home.server())
        {
            tenure_server::Server::check_not_out(&config).map_err(|why| {
                CommandError::invalid(why).and("To replace it by a new server, add --again.")
            })?;
        }
        self.report.found(
            format!("{} of {}", credentials.principal(), credentials.cluster()),
            path.to_owned(),
        );
        if invitation.role() != AccessRole::Server {
            self.report.next.push(
                "The join token was not used. To replace the credentials with it, add --again."
                    .to_owned(),
            );
        }
        Ok(())
    }
}

/// Under which name a node joins: that of its configuration, of `--name`, of the join token, or of
/// its host.
fn node_details(
    config: Option<&AgentConfig>,
    name: Option<&NodeName>,
    invitation: &Invitation,
) -> Result<JoinDetails, CommandError> {
    Ok(match config.map(AgentConfig::node).or(name) {
        Some(name) if let Some(member) = config.and_then(AgentConfig::running_as) => {
            JoinDetails::Running(name.clone(), member)
        }
        Some(name) => match config.and_then(AgentConfig::joined_as) {
            Some(id) => JoinDetails::Returning(name.clone(), id),
            None => JoinDetails::Node(name.clone()),
        },
        None if invitation.is_named() => JoinDetails::Invited,
        None => JoinDetails::Node(crate::home::host_name()?),
    })
}

pub(super) fn check_server_ports(address: &Address, port: u16) -> Result<(), CommandError> {
    check_free(&[port + 1, port].map(|port| SocketAddr::new(address.ip, port)))
}

/// Refuses an address at which this machine cannot listen. The cluster would record it, and use up
/// the join token.
pub(super) fn check_free(addresses: &[SocketAddr]) -> Result<(), CommandError> {
    addresses.iter().try_for_each(|address| {
        TcpListener::bind(address).map(drop).map_err(|why| {
            CommandError::invalid(format!(
                "this machine cannot listen at {address}: {why}. Give one of its own addresses with \
                 --address, and a free port with --port. If others reach it at another address, give that with --advertise"
            ))
        })
    })
}

/// `port` is that of the API. Raft has the next one.
pub(super) fn server_text(
    home: &Home,
    cluster: &str,
    id: u64,
    address: &Address,
    port: u16,
) -> Result<String, CommandError> {
    let data = quoted(&home.data.join("server"));
    let mut text = format!("cluster = {cluster:?}\nserver = {id}\ndata_dir = {data}\n");
    for (key, port) in [("raft", port + 1), ("api", port)] {
        let (listen, advertise) = (address.listen(port).to_string(), address.endpoint(port)?);
        text += &format!("{key}.listen = \"{listen}\"\n");
        if listen != advertise.as_str() {
            text += &format!("{key}.advertise = \"{advertise}\"\n");
        }
    }
    Ok(text)
}

fn has_server(home: &Home) -> CommandError {
    CommandError::invalid(format!(
        "this machine has a server already, with another cluster name, address or port, or only a part of its files. \
         Compare this command with {}, and run `tenure check`. To replace a server that the cluster no longer has, run `tenure join` with --again",
        home.server().display()
    ))
}

fn quoted(path: &Path) -> toml::Value {
    toml::Value::String(path.to_string_lossy().into_owned())
}

/// Writes a new configuration. Only its owner may read it, because people add passwords to it.
pub(super) fn create(path: &Path, text: &str) -> Result<(), CommandError> {
    let write = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|why| CommandError::local(format!("cannot write {}: {why}", path.display())))
}
