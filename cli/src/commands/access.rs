//! `invite`, `access` and `authority`: the identities and rights in a secure cluster.

use super::Context;
use crate::{
    args, clock,
    exit::{Exit, Failure},
    output::{self, Out},
};
use clap::{Args, Subcommand};
use serde_json::json;
use std::{path::PathBuf, time::Duration};
use tenure_client::access::{Entry, Terms};
use tenure_core::access::Role;
use tenure_core::{LoginName, NodeName, ServiceName};

/// An invite to make.
#[derive(Debug, Args)]
pub struct InviteArgs {
    #[command(subcommand)]
    whom: Whom,
    /// How long the invite is valid, at most 168h
    #[arg(long = "for", global = true, value_name = "TIME", default_value = "1h", value_parser = args::duration)]
    valid: Duration,
}

#[derive(Debug, Subcommand)]
enum Whom {
    /// Invite servers; each becomes a voter once it runs
    #[command(after_help = "Example:\n  tenure invite server --uses 2")]
    Server {
        /// How many servers may join with this invite
        #[arg(long, value_name = "N", default_value_t = 1)]
        uses: u32,
    },
    /// Invite nodes: one invite for each name, or one invite for nodes that name themselves
    #[command(after_help = "\
A line with a name replaces the key of that node. A line without one only lets new nodes in.

Example:
  tenure invite node db-1 db-2 --services redis-server
  tenure invite node --uses 50 --for 24h --services web-server")]
    Node {
        /// Names of the nodes
        names: Vec<NodeName>,
        /// Services that the nodes may run, besides those that an operator places on them
        #[arg(long, value_name = "SERVICE,..", value_delimiter = ',')]
        services: Vec<ServiceName>,
        /// How many nodes may join with this invite
        #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "names")]
        uses: u32,
    },
    /// Invite a person or a program; this replaces a login of the same name
    #[command(after_help = "\
Example:
  tenure invite login ann --role operator
  tenure invite login shop --role service --services blobs")]
    Login {
        /// Name of the login
        name: LoginName,
        /// reader, service, operator or admin
        #[arg(long, value_parser = role)]
        role: Role,
        /// Services whose items the role `service` may write
        #[arg(long, value_name = "SERVICE,..", value_delimiter = ',')]
        services: Vec<ServiceName>,
        /// Expire the login this long after it has joined [default: never]
        #[arg(long, value_name = "TIME", value_parser = args::duration)]
        lasts: Option<Duration>,
    },
}

/// The commands of `access`.
#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    /// List servers, nodes, logins and open invites
    #[command(after_help = "Example:\n  tenure access who")]
    Who,
    /// Revoke a node's identity, a login or an invite, and close its connections
    #[command(
        after_help = "Example:\n  tenure access revoke login ann\n  tenure access revoke node db-1 --now"
    )]
    Revoke {
        /// What to revoke; for a server, use `raft remove`
        #[arg(value_parser = ["node", "login", "invite"])]
        kind: String,
        /// Name or id of the node, login or invite, as `access who` shows it
        name: String,
        /// Revoke a node even if it is a primary
        #[arg(long)]
        now: bool,
    },
    /// Change the role of a login, or the services of a node or login
    #[command(
        after_help = "Example:\n  tenure access set login ann --role admin\n  tenure access set node db-1 --allow mysql-server"
    )]
    Set {
        /// Whether to change a node or a login
        #[arg(value_parser = ["node", "login"])]
        kind: String,
        /// Name of the node or login
        name: String,
        /// reader, service, operator or admin
        #[arg(long, value_parser = role, required_unless_present_any = ["allow", "deny"])]
        role: Option<Role>,
        /// Services to add
        #[arg(long, value_name = "SERVICE,..", value_delimiter = ',')]
        allow: Vec<ServiceName>,
        /// Services to take away; the instances of a node stay
        #[arg(long, value_name = "SERVICE,..", value_delimiter = ',')]
        deny: Vec<ServiceName>,
    },
    /// Replace the key of your login now; copies of its file stop working
    #[command(after_help = "Example:\n  tenure access renew --login shop.pem")]
    Renew,
}

/// The commands of `authority`.
#[derive(Debug, Subcommand)]
pub enum AuthorityCommand {
    /// Write the secret key of a new authority, for `access.authority_file` of all servers
    #[command(after_help = "Example:\n  tenure authority new authority.pem")]
    New {
        /// File to write the key to; it must not exist yet
        file: PathBuf,
    },
    /// Print the certificates with which other programs verify the servers
    #[command(after_help = "Example:\n  tenure authority show > ca.pem")]
    Show,
    /// Replace the authority, such as after a server was stolen; nothing restarts
    #[command(
        after_help = "Example:\n  tenure authority rotate\n  tenure authority rotate --finish"
    )]
    Rotate {
        /// Stop trusting the old authority, once all nodes have renewed
        #[arg(long)]
        finish: bool,
        /// Finish even if some nodes are offline; they renew when they return
        #[arg(long, requires = "finish")]
        force: bool,
    },
}

fn role(text: &str) -> Result<Role, String> {
    let role = Role::parse(text).filter(|it| it.is_of_logins());
    role.ok_or_else(|| "it must be reader, service, operator or admin".to_owned())
}

pub(super) async fn invite(args: InviteArgs, context: &Context) -> Result<Exit, Failure> {
    let terms = |role, name: &str| Terms {
        valid: args.valid,
        ..Terms::new(role, name)
    };
    let all = match args.whom {
        Whom::Server { uses } => vec![Terms {
            uses,
            ..terms(Role::Server, "")
        }],
        Whom::Node {
            names,
            services,
            uses,
        } if names.is_empty() => vec![Terms {
            services,
            uses,
            ..terms(Role::Node, "")
        }],
        Whom::Node {
            names, services, ..
        } => {
            let one = |name: &NodeName| Terms {
                services: services.clone(),
                ..terms(Role::Node, name.as_str())
            };
            names.iter().map(one).collect()
        }
        Whom::Login {
            name,
            role,
            services,
            lasts,
        } => vec![Terms {
            services,
            lasts,
            ..terms(role, name.as_str())
        }],
    };
    let access = context.cluster().await?.client().access();
    for terms in all {
        let line = access.invite(&terms).await?;
        let Terms {
            role, name, uses, ..
        } = terms;
        if !context.out.json {
            let whom = if name.is_empty() {
                format!("{uses} {role}(s)")
            } else {
                name.clone()
            };
            output::remark(&format!(
                "for {whom}: run `tenure join` there with this secret line"
            ));
        }
        let shape = json!({ "role": role, "name": name, "uses": uses, "line": line });
        context.out.line(&shape, || output::escape(&line))?;
    }
    Ok(Exit::Ok)
}

pub(super) async fn access(command: AccessCommand, context: &Context) -> Result<Exit, Failure> {
    let access = context.cluster().await?.client().access();
    match command {
        AccessCommand::Who => {
            let entries = access.who().await?;
            context
                .out
                .show(&entries, || table(context.out, &entries))?;
            Ok(Exit::Ok)
        }
        AccessCommand::Revoke { kind, name, now } => {
            let done = access.revoke(&format!("{kind}/{name}"), now).await?;
            context.done(&format!("{kind} {name} revoked"), done)
        }
        AccessCommand::Set {
            kind,
            name,
            role,
            allow,
            deny,
        } => {
            let done = access
                .set_rights(&format!("{kind}/{name}"), role, &allow, &deny)
                .await?;
            context.done(&format!("rights of {kind} {name} set"), done)
        }
        AccessCommand::Renew => {
            access.renew(true).await?;
            say(context, "the key was replaced")
        }
    }
}

pub(super) async fn authority(
    command: AuthorityCommand,
    context: &Context,
) -> Result<Exit, Failure> {
    match command {
        AuthorityCommand::New { file } => {
            tenure_server::new_authority(&file).map_err(Failure::local)?;
            say(
                context,
                &format!(
                    "{} has the key; give it to the servers alone",
                    file.display()
                ),
            )
        }
        AuthorityCommand::Show => {
            let none =
                || Failure::invalid("there is no login here: run `tenure join`, or give --login");
            let pem = context.global.login()?.ok_or_else(none)?.authorities_pem();
            context.out.show(&json!({ "pem": pem }), || pem.clone())?;
            Ok(Exit::Ok)
        }
        AuthorityCommand::Rotate { finish: false, .. } => {
            let done = context
                .cluster()
                .await?
                .client()
                .access()
                .rotate_authority()
                .await?;
            context.done(
                "the new authority signs now; run this again with --finish in some seconds",
                done,
            )
        }
        AuthorityCommand::Rotate { force, .. } => {
            let done = context
                .cluster()
                .await?
                .client()
                .access()
                .finish_rotation(force)
                .await?;
            context.done("the old authority is retired", done)
        }
    }
}

fn say(context: &Context, what: &str) -> Result<Exit, Failure> {
    context
        .out
        .show(&json!({ "what": what }), || what.to_owned())?;
    Ok(Exit::Ok)
}

fn table(out: Out, entries: &[Entry]) -> String {
    let mut grid = out.grid(&[
        "kind",
        "name",
        "role",
        "services",
        "standing",
        "key since",
        "until",
        "connected from",
    ]);
    for it in entries {
        let cells = [
            it.kind.clone(),
            it.name.clone(),
            it.role.clone(),
            it.services.join(","),
            it.standing.clone(),
            it.key_since_ms.map(clock::utc).unwrap_or_default(),
            it.until_ms.map(clock::utc).unwrap_or_default(),
            it.connected_from.join(","),
        ];
        grid.row(cells.map(|cell| {
            if cell.is_empty() {
                "-".to_owned()
            } else {
                cell
            }
        }));
    }
    grid.to_string()
}
