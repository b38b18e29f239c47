//! `init` and `join`: give this machine an identity, and write its configuration.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    home::Home,
};
use clap::Args;
use serde_json::json;
use std::{
    fs,
    io::Write,
    net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};
use tenure_client::access::{Enrolled, Invitation, JoinDetails};
use tenure_client::{Credentials, Options};
use tenure_core::access::{AccessRole, Principal};
use tenure_core::{Endpoint, NodeName};

/// The usual ports of a server's API, and of an agent's pledges.
pub(super) const API_PORT: u16 = 7400;
const PLEDGE_PORT: u16 = 7421;

/// A new cluster.
#[derive(Debug, Args)]
#[command(after_help = "\
This command creates the cluster's certificate authority (CA) and writes server.toml. It does not
start the server.

When run as root, it writes to /etc/tenure and /var/lib/tenure. Other users get ~/.config/tenure and
~/.local/state/tenure. Set TENURE_DIR to use one other directory for both.

Example:
  tenure init prod-1 --address 10.0.0.1")]
pub struct InitArgs {
    /// Name of the cluster
    cluster: NodeName,
    /// IP address at which other machines reach this one
    #[arg(long, value_name = "IP")]
    address: IpAddr,
    /// Port for clients and agents; Raft uses the next port
    #[arg(long, default_value_t = API_PORT, value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: u16,
}

/// A join token to use.
#[derive(Debug, Args)]
#[command(after_help = "\
The join token determines whether you join as a server, a node or a user. Each gets a credentials
file. A server also gets a server.toml, and a node gets an agent.toml unless it has one. If this
machine has joined already, nothing changes and the exit code is 0.

Other users of this machine can see command arguments, so scripts should pass the token in
TENURE_JOIN_TOKEN.

Example:
  tenure join tenure1-AwGx
  tenure join tenure1-AQFk --out shop.pem")]
pub struct JoinArgs {
    /// The join token that `tenure invite` printed
    #[arg(env = "TENURE_JOIN_TOKEN", hide_env_values = true)]
    token: String,
    /// IP address at which other machines reach this one [default: the one on the route to the servers]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Port on which a server listens for clients [default: 7400], or an agent for other agents [default: 7421]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: Option<u16>,
    /// Name of the node, if neither the join token nor agent.toml has one [default: the host's name]
    #[arg(long)]
    name: Option<NodeName>,
    /// Write the credentials of a user or node to this file, and write no configuration
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace the existing credentials of a user or node
    #[arg(long)]
    again: bool,
}

pub(super) fn init(args: &InitArgs, context: &Context) -> Result<Exit, CommandError> {
    let home = Home::find();
    let (raft, api) = addresses(args.address, args.port);
    let text = server_text(&home, args.cluster.as_str(), 1, (raft, api))
        + &format!("servers = [{{ id = 1, raft = \"{raft}\", api = \"{api}\" }}]\n");
    let config =
        tenure_server::ServerConfig::parse(&home.server(), &text).map_err(CommandError::invalid)?;
    if home.server().exists() || config.credentials_file().exists() {
        return Err(has_server(&home));
    }
    check_free(&[raft, api])?;
    // An interrupted run may have left the key.
    if !config.ca_keys_file().exists() {
        tenure_server::new_ca(&config.ca_keys_file()).map_err(CommandError::local)?;
    }
    create(&home.server(), &text)?;
    let next = &format!(
        "Next, start the server:\n  {}\nThen create a join token for two more servers:\n  tenure invite \
         server --uses 2",
        home.start("server")
    );
    tell(
        context,
        &format!("server 1 of {}", args.cluster),
        &home.server(),
        Some(next),
    )
}

pub(super) async fn join(args: JoinArgs, context: &Context) -> Result<Exit, CommandError> {
    let invitation = Invitation::parse(&args.token)?;
    let joining = Joining {
        args,
        invitation,
        home: Home::find(),
        context,
    };
    match joining.invitation.role() {
        AccessRole::Server => joining.server().await,
        AccessRole::Node => joining.node().await,
        AccessRole::Reader | AccessRole::Service | AccessRole::Operator | AccessRole::Admin => {
            joining.credentials().await
        }
    }
}

struct Joining<'a> {
    args: JoinArgs,
    invitation: Invitation,
    home: Home,
    context: &'a Context,
}

impl Joining<'_> {
    async fn server(&self) -> Result<Exit, CommandError> {
        if self.args.out.is_some() || self.args.again {
            return Err(CommandError::invalid(
                "this join token is for a server, which cannot use --out or --again. A server always joins \
                 with an empty data directory",
            ));
        }
        let config = self.home.server();
        let path = tenure_server::ServerConfig::credentials_file_in(&self.home.data.join("server"));
        if config.exists() {
            return if path.exists() {
                self.unchanged(&path)
            } else {
                Err(has_server(&self.home))
            };
        }
        let (raft, api) = addresses(self.address()?, self.args.port.unwrap_or(API_PORT));
        check_free(&[raft, api])?;
        let endpoint =
            |it: SocketAddr| Endpoint::new(&it.to_string()).map_err(CommandError::invalid);
        // An interrupted run may have left the identity.
        let credentials = if path.exists() {
            Credentials::load(&path)?
        } else {
            let place = JoinDetails::Server {
                raft: endpoint(raft)?,
                api: endpoint(api)?,
            };
            self.enrol(place, &path).await?.credentials
        };
        let Principal::Server(id) = credentials.principal() else {
            return Err(CommandError::invalid(format!(
                "{} is not the credentials file of a server",
                path.display()
            )));
        };
        let cluster = credentials.cluster();
        create(
            &config,
            &(server_text(&self.home, &cluster, id.0, (raft, api)) + "join = true\n"),
        )?;
        tell(
            self.context,
            &format!("server {id} of {cluster}"),
            &config,
            Some(&format!(
                "Next, start the server:\n  {}",
                self.home.start("server")
            )),
        )
    }

    /// Under which name the node joins: that of its configuration, of `--name`, of the join token, or of its host.
    fn node_details(
        &self,
        config: Option<&tenure_agent::AgentConfig>,
    ) -> Result<JoinDetails, CommandError> {
        let name = config.map(|it| it.node()).or(self.args.name.as_ref());
        Ok(match name {
            Some(name) => match config.and_then(tenure_agent::AgentConfig::joined_as) {
                Some(id) => JoinDetails::Returning(name.clone(), id),
                None => JoinDetails::Node(name.clone()),
            },
            None if self.invitation.is_named() => JoinDetails::Invited,
            None => JoinDetails::Node(crate::home::host_name()?),
        })
    }

    async fn node(&self) -> Result<Exit, CommandError> {
        let (file, state) = (self.home.agent(), self.home.data.join("agent"));
        let is_agent = self.args.out.is_none();
        let config = (is_agent && file.exists()).then(|| tenure_agent::AgentConfig::load(&file));
        let config = config.transpose().map_err(CommandError::invalid)?;
        let path = self.args.out.clone().or(config
            .as_ref()
            .map(tenure_agent::AgentConfig::credentials_file));
        let path = path.unwrap_or_else(|| state.join("credentials.pem"));
        if path.exists() && !self.args.again {
            // An interrupted run may have written only the identity.
            if is_agent && config.is_none() {
                return Err(CommandError::local(format!(
                    "this node has joined, but {} is missing. Restore that file. If you have no copy of it, run \
                     `tenure join --again` with a new join token for this node",
                    file.display()
                )));
            }
            return self.unchanged(&path);
        }
        let place = self.node_details(config.as_ref())?;
        let pledges = SocketAddr::new(self.address()?, self.args.port.unwrap_or(PLEDGE_PORT));
        if is_agent && config.is_none() {
            check_free(&[SocketAddr::new(pledges.ip(), 0)])?;
        }
        let Enrolled {
            credentials, name, ..
        } = self.enrol(place, &path).await?;
        let cluster = credentials.cluster();
        if is_agent && config.is_none() {
            let servers: Vec<String> = credentials.servers().into_iter().map(Into::into).collect();
            let (state, credentials) = (quoted(&state), quoted(&path));
            let text = format!(
                "cluster = {cluster:?}\nservers = {servers:?}\nnode = {name:?}\nstate_dir = {state}\n\
                 credentials = {credentials}\npledge.listen = \"{pledges}\"\n"
            );
            create(&file, &text)?;
        }
        let next = if is_agent {
            format!(
                "Next, run `tenure adopt` to find the databases on this node, or list them under \
                 [[services]] in {}.\nThen start the agent:\n  {}",
                file.display(),
                self.home.start("agent")
            )
        } else {
            format!(
                "To use these credentials, set TENURE_CREDENTIALS={}",
                path.display()
            )
        };
        tell(
            self.context,
            &format!("node {name} of {cluster}"),
            &path,
            Some(&next),
        )
    }

    async fn credentials(&self) -> Result<Exit, CommandError> {
        let path = self
            .args
            .out
            .clone()
            .unwrap_or_else(|| self.home.credentials());
        if path.exists() && !self.args.again {
            return self.unchanged(&path);
        }
        let Enrolled {
            credentials, name, ..
        } = self.enrol(JoinDetails::Invited, &path).await?;
        let next = match self.args.out {
            Some(_) => format!(
                "To use these credentials, set TENURE_CREDENTIALS={}",
                path.display()
            ),
            None => "To test your access, run `tenure status`.".to_owned(),
        };
        tell(
            self.context,
            &format!("user {name} of {}", credentials.cluster()),
            &path,
            Some(&next),
        )
    }

    async fn enrol(&self, place: JoinDetails, path: &Path) -> Result<Enrolled, CommandError> {
        let options = Options::default().with_deadline(self.context.global.deadline());
        Ok(self.invitation.join(place, path, options).await?)
    }

    fn unchanged(&self, path: &Path) -> Result<Exit, CommandError> {
        let credentials = Credentials::load(path)?;
        tell(
            self.context,
            &format!("{} of {}", credentials.principal(), credentials.cluster()),
            path,
            None,
        )
    }

    /// The address of this machine. Connecting a UDP socket selects the route and sends nothing.
    fn address(&self) -> Result<IpAddr, CommandError> {
        let towards = |server: &Endpoint| {
            let server = server.as_str().to_socket_addrs().ok()?.next()?;
            let socket = UdpSocket::bind(if server.is_ipv4() {
                "0.0.0.0:0"
            } else {
                "[::]:0"
            })
            .ok()?;
            socket.connect(server).ok()?;
            Some(socket.local_addr().ok()?.ip())
        };
        let found = self
            .args
            .address
            .or_else(|| self.invitation.servers().iter().find_map(towards));
        found.ok_or_else(|| {
            CommandError::local(
                "this machine has no route to the servers. Check the network, or give this machine's \
                 address with --address",
            )
        })
    }
}

/// Prints this machine's identity. `next` is the operator's next step, or None if nothing was changed.
fn tell(
    context: &Context,
    who: &str,
    file: &Path,
    next: Option<&str>,
) -> Result<Exit, CommandError> {
    let (who, file) = (crate::output::escape(who), file.display().to_string());
    let shape = json!({ "identity": who, "file": file, "changed": next.is_some() });
    context.out.show(&shape, || match next {
        Some(next) => format!("Set up {who} on this machine, and wrote {file}.\n{next}"),
        None => format!("This machine has already joined as {who} ({file}), so the join token was not used.\nTo replace the \
             credentials of a user or node, add --again."),
    })?;
    Ok(Exit::Ok)
}

/// Refuses an address at which this machine cannot listen. The cluster would record it, and use up the join token.
pub(super) fn check_free(addresses: &[SocketAddr]) -> Result<(), CommandError> {
    addresses.iter().try_for_each(|address| {
        TcpListener::bind(address).map(drop).map_err(|why| {
            CommandError::invalid(format!(
                "this machine cannot listen at {address}: {why}. Give one of its own addresses with \
                 --address, and a free port with --port"
            ))
        })
    })
}

/// The Raft and API addresses of a server.
pub(super) fn addresses(ip: IpAddr, port: u16) -> (SocketAddr, SocketAddr) {
    (SocketAddr::new(ip, port + 1), SocketAddr::new(ip, port))
}

pub(super) fn server_text(
    home: &Home,
    cluster: &str,
    id: u64,
    (raft, api): (SocketAddr, SocketAddr),
) -> String {
    let data = quoted(&home.data.join("server"));
    format!(
        "cluster = {cluster:?}\nserver = {id}\ndata_dir = {data}\nraft.listen = \"{raft}\"\napi.listen = \"{api}\"\n"
    )
}

fn has_server(home: &Home) -> CommandError {
    CommandError::invalid(format!(
        "this machine has a server already. To discard that server and all its state, remove {} and its \
         data directory",
        home.server().display()
    ))
}

pub(super) fn quoted(path: &Path) -> toml::Value {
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
