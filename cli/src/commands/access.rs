//! `invite` and `access`: the identities and rights in a secure cluster.

use super::Context;
use crate::{
    args::{self, Values},
    exit::{CommandError, Exit},
    home::Reach,
    output::{self, Out, dash},
};
use clap::{Args, Subcommand};
use serde_json::json;
use std::{path::PathBuf, time::Duration};
use tenure_client::{
    access::{Entry, TokenOptions},
    ops::{DoneView, values},
};
use tenure_core::access::AccessRole;
use tenure_core::values::grammar::counted;
use tenure_core::values::{NodeName, ServiceName, UserName};

/// A join token to make.
#[derive(Debug, Args)]
pub struct InviteArgs {
    #[command(subcommand)]
    whom: Invitee,
    /// How long the join token is valid, at most 168h
    #[arg(long = "for", global = true, value_name = "TIME", default_value = "1h", value_parser = args::duration)]
    valid: Duration,
}

#[derive(Debug, Subcommand)]
enum Invitee {
    /// Create the join token that `tenure cluster up` needs on a new or a rebuilt machine
    #[command(after_help = "\
If the cluster has a node of this name, the new machine succeeds it, and its server is removed. The command refuses
that while Tenure still hears the old machine.

Example:
  tenure invite machine db-2 --as-server
  tenure invite machine db-6 --services redis-server")]
    Machine {
        /// Name of its node
        name: NodeName,
        /// Make it a server too; the successor of a server always becomes one
        #[arg(long)]
        as_server: bool,
        /// Services that it may run; a server needs none, and a successor keeps those that it had
        #[arg(long, value_name = "SERVICE,..", value_delimiter = ',')]
        services: Vec<ServiceName>,
    },
    /// Create a join token for servers; each becomes a voter once it runs
    #[command(after_help = "\
With --replace, the command removes the server of a dead machine, and prints the command for its successor. That
machine joins as a new server, and as the node that the dead one was. The command refuses while Tenure still hears the
old machine.

Example:
  tenure invite server --uses 2
  tenure invite server --replace db-2")]
    Server {
        /// How many servers may join with this join token
        #[arg(long, value_name = "N", default_value_t = 1)]
        uses: u32,
        /// Replace a dead machine, given by the name of its node or else by the id of its server
        #[arg(long, value_name = "NODE", conflicts_with = "uses")]
        replace: Option<NodeName>,
    },
    /// Create a join token for each named node, or one token that several new nodes can share
    #[command(after_help = "\
Run `tenure join TOKEN` on each node. A token without a name admits only new nodes, which choose
their own names. No token takes over a node that has already joined, unless you give --replace.

Example:
  tenure invite node db-1 db-2 --services redis-server
  tenure invite node --uses 50 --for 24h --services web-server")]
    Node {
        /// Names of the nodes
        names: Vec<NodeName>,
        /// Services that the nodes may run, in addition to those that an operator adds to them
        #[arg(long, value_name = "SERVICE,..", value_delimiter = ',')]
        services: Vec<ServiceName>,
        /// How many nodes may join with this join token
        #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "names")]
        uses: u32,
        /// Let the token take over a node that has joined before; the machine that has its key is
        /// locked out
        #[arg(long, requires = "names")]
        replace: bool,
    },
    /// Create a join token for a person or a program; joining replaces a user of the same name
    #[command(after_help = "\
Example:
  tenure invite user ann --role operator
  tenure invite user shop --role service --services blobs")]
    User {
        /// Name of the user
        name: UserName,
        /// Role of the user, which is reader, service, operator or admin
        #[arg(long, value_parser = role)]
        role: AccessRole,
        /// Services whose items a user with the role `service` may write
        #[arg(long, value_name = "SERVICE,..", value_delimiter = ',')]
        services: Vec<ServiceName>,
        /// Let the credentials expire this long after the user has joined [default: never]
        #[arg(long, value_name = "TIME", value_parser = args::duration)]
        lasts: Option<Duration>,
    },
}

/// The commands of `access`.
#[derive(Debug, Subcommand)]
pub enum AccessSubcommand {
    /// List servers, nodes, users and join tokens that can still be used
    #[command(after_help = "Example:\n  tenure access who")]
    Who,
    /// Revoke the credentials of a node or user and disconnect it, or revoke a join token
    #[command(
        after_help = "Example:\n  tenure access revoke user ann\n  tenure access revoke node db-1 --now"
    )]
    Revoke {
        /// What to revoke; for a server, use `raft remove`
        #[arg(value_parser = ["node", "user", "invite"])]
        kind: String,
        /// Name or id of the node, user or join token, as `access who` shows it
        name: String,
        /// Revoke a node even if it is a primary
        #[arg(long)]
        now: bool,
    },
    /// Change the role of a user, or the services that a node or user may use
    #[command(after_help = "\
The key `role` is reader, service, operator or admin. The key `allow` adds services, and `deny`
takes them away. Denying a service does not remove the node's instance of it.

Example:
  tenure access set user ann role=admin
  tenure access set node db-1 allow=mysql-server,redis-server")]
    Set {
        /// Whether to change a node or a user
        #[arg(value_parser = ["node", "user"])]
        kind: String,
        /// Name of the node or user
        name: String,
        #[command(flatten)]
        rights: Values,
    },
    /// Replace the key in your credentials file now
    #[command(after_help = "\
A user's old key stays valid for a day or longer, so that running programs and copies of the file keep working. It
ends at the next renewal, or when you give --finish. If the key may have been stolen, invite its owner again instead.

Example:
  tenure access renew --credentials shop.pem
  tenure access renew --credentials shop.pem --finish")]
    Renew {
        /// End the old key now, and keep the present one
        #[arg(long)]
        finish: bool,
    },
    /// Create, show or rotate the cluster's certificate authority (CA)
    #[command(subcommand)]
    Ca(CaCommand),
}

/// The commands of `access ca`.
#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Create the private key of a new CA, for `access.ca_file` of all servers
    #[command(after_help = "Example:\n  tenure access ca new ca.pem")]
    New {
        /// File to write the key to; it must not exist yet
        file: PathBuf,
    },
    /// Print the CA certificates, with which other programs can verify the servers
    #[command(after_help = "Example:\n  tenure access ca show > ca.pem")]
    Show {
        /// Print one for a browser, which is valid only for the present servers
        #[arg(long)]
        browser: bool,
    },
    /// Replace the CA without a restart, such as after a server was compromised
    #[command(
        after_help = "Example:\n  tenure access ca rotate\n  tenure access ca rotate --finish"
    )]
    Rotate {
        /// Stop trusting the old CA, once all nodes have renewed their certificates
        #[arg(long)]
        finish: bool,
        /// Finish even if some nodes are offline; they renew when they return
        #[arg(long, requires = "finish")]
        force: bool,
    },
}

fn role(text: &str) -> Result<AccessRole, &'static str> {
    let role = AccessRole::parse(text).filter(|role| role.is_of_users());
    role.ok_or("the role must be reader, service, operator or admin")
}

pub(super) async fn invite(args: InviteArgs, context: &Context) -> Result<Exit, CommandError> {
    let options = |role, name: &str| TokenOptions::new(role, name).with_valid(args.valid);
    let all = match args.whom {
        Invitee::Machine {
            name,
            as_server,
            services,
        } => {
            let options = match as_server {
                true => options(AccessRole::Server, ""),
                false => options(AccessRole::Node, name.as_str()).with_services(services),
            };
            return super::replace::invite_machine(&name, options, context).await;
        }
        Invitee::Server {
            replace: Some(machine),
            ..
        } => {
            return super::replace::invite(&machine, options(AccessRole::Server, ""), context)
                .await;
        }
        Invitee::Server { uses, .. } => vec![options(AccessRole::Server, "").with_uses(uses)],
        Invitee::Node {
            names,
            services,
            uses,
            ..
        } if names.is_empty() => vec![
            options(AccessRole::Node, "")
                .with_services(services)
                .with_uses(uses),
        ],
        Invitee::Node {
            names,
            services,
            replace,
            ..
        } => {
            let one = |name: &NodeName| {
                options(AccessRole::Node, name.as_str())
                    .with_services(services.clone())
                    .with_replaces(replace)
            };
            names.iter().map(one).collect()
        }
        Invitee::User {
            name,
            role,
            services,
            lasts,
        } => vec![
            options(role, name.as_str())
                .with_services(services)
                .with_lasts(lasts),
        ],
    };
    print_tokens(all, context).await
}

async fn print_tokens(all: Vec<TokenOptions>, context: &Context) -> Result<Exit, CommandError> {
    let access = context.ops().await?.client().access();
    for options in all {
        let token = access.invite(&options).await?;
        let TokenOptions {
            role,
            name,
            uses,
            valid,
            ..
        } = options;
        if !context.out.json {
            let whom = if name.is_empty() {
                counted(uses, &role.to_string())
            } else {
                name.clone()
            };
            output::remark(&format!(
                "This join token is for {whom}, and is valid for {}. Keep it secret, and run `tenure join \
                 TOKEN` with it on the machine that joins.",
                tenure_core::values::Period(valid.into())
            ));
        }
        let shape =
            json!({ "changed": true, "role": role, "name": name, "uses": uses, "token": token });
        context.out.line(&shape, || output::escape(&token))?;
    }
    Ok(Exit::Ok)
}

pub(super) async fn access(
    command: AccessSubcommand,
    context: &Context,
) -> Result<Exit, CommandError> {
    let access = async || context.ops().await.map(|ops| ops.client().access());
    match command {
        AccessSubcommand::Who => {
            let entries = context.ops().await?.who().await?;
            context
                .out
                .show(&entries, || table(context.out, &entries))
                .map(|()| Exit::Ok)
        }
        AccessSubcommand::Revoke { kind, name, now } => {
            let before = entry(&kind, &name, context).await?;
            if before.is_some_and(|entry| entry.standing == "revoked") {
                return context.unchanged(&format!(
                    "Nothing changed. The {kind} {name} is revoked already."
                ));
            }
            let done = match access().await?.revoke(&format!("{kind}/{name}"), now).await {
                // A revoked token leaves no record. A mistyped user must not pass for revoked.
                Err(why) if kind == "invite" => return context.is_gone(why.into()),
                done => done?,
            };
            context.done(&DoneView::new(format!("Revoked {kind} {name}."), done))
        }
        AccessSubcommand::Set { kind, name, rights } => {
            let ((role, [allow, deny]), whom) =
                (parse_rights(&rights.values)?, format!("{kind}/{name}"));
            let is_as_wanted = |entry: Entry| {
                let has = |service: &ServiceName| entry.services.contains(&service.to_string());
                role.is_none_or(|role| role.to_string() == entry.role)
                    && allow.iter().all(has)
                    && !deny.iter().any(has)
            };
            if entry(&kind, &name, context)
                .await?
                .is_some_and(is_as_wanted)
            {
                return context.unchanged(&format!(
                    "Nothing changed. The {kind} {name} has these permissions already."
                ));
            }
            let done = access()
                .await?
                .set_rights(&whom, role, &allow, &deny)
                .await?;
            let what = format!("Changed the permissions of {kind} {name}.");
            context.done(&DoneView::new(what, done))
        }
        AccessSubcommand::Renew { finish: false } => {
            access().await?.renew(true).await?;
            context.changed(
                "Replaced the key in your credentials file. A user's old key stays valid for now. Once all programs \
                 have read the new one, you can end it with `tenure access renew --finish`.",
            )
        }
        AccessSubcommand::Renew { finish: true } => match access().await?.finish_renewal().await? {
            true => {
                context.changed("The old key has ended. Copies of the old file no longer work.")
            }
            false => context.unchanged(
                "Nothing changed. This credentials file has no older key that is still valid.",
            ),
        },
        AccessSubcommand::Ca(command) => ca(command, context).await,
    }
}

async fn entry(kind: &str, name: &str, context: &Context) -> Result<Option<Entry>, CommandError> {
    let mut all = context
        .ops()
        .await?
        .client()
        .access()
        .who()
        .await?
        .into_iter();
    Ok(all.find(|entry| entry.kind == kind && entry.name == name))
}

async fn ca(command: CaCommand, context: &Context) -> Result<Exit, CommandError> {
    let access = async || context.ops().await.map(|ops| ops.client().access());
    match command {
        CaCommand::New { file } => {
            tenure_server::new_ca(&file).map_err(CommandError::local)?;
            context.changed(&format!(
                "Wrote the private key of a new CA to {}. Give it only to the servers.",
                file.display()
            ))
        }
        CaCommand::Show { browser: true } => {
            let pem = access().await?.browser_ca().await?.ok_or_else(|| {
                CommandError::invalid("the leader is too old for --browser. Upgrade the servers")
            })?;
            context
                .out
                .show(&json!({ "pem": pem }), || pem)
                .map(|()| Exit::Ok)
        }
        CaCommand::Show { browser: false } => {
            let none = || {
                CommandError::invalid(
                    "this machine has no credentials file. Run `tenure join`, or give --credentials",
                )
            };
            let credentials = Reach::find(&context.global).await?.credentials()?;
            let pem = credentials.ok_or_else(none)?.cas_pem();
            context
                .out
                .show(&json!({ "pem": pem }), || pem)
                .map(|()| Exit::Ok)
        }
        CaCommand::Rotate { finish: false, .. } => {
            let what = "The new CA now signs all certificates, but the old one is still trusted. Give the nodes a few \
                 seconds to renew theirs, and then run `tenure access ca rotate --finish`.";
            context.done(&DoneView::new(what, access().await?.rotate_ca().await?))
        }
        CaCommand::Rotate { force, .. } => {
            let done = access().await?.finish_rotation(force).await?;
            let what = "The rotation is finished, and the old CA is no longer trusted. Take a new backup now, because \
                 after a restore from an older one, every node and user would have to join again.";
            context.done(&DoneView::new(what, done))
        }
    }
}

/// The new role, the services to allow, and those to deny.
fn parse_rights(
    given: &[values::Pair],
) -> Result<(Option<AccessRole>, [Vec<ServiceName>; 2]), CommandError> {
    let (mut new_role, [mut allow, mut deny]) = (None, [vec![], vec![]]);
    for (key, value) in given {
        let wrong = |why: String| CommandError::invalid(format!("{key}={value}: {why}"));
        let names = value
            .split(',')
            .map(ServiceName::new)
            .collect::<Result<Vec<_>, _>>();
        let names = names.map_err(|why| wrong(why.to_string()));
        match key.as_str() {
            "role" => new_role = Some(role(value).map_err(|why| wrong(why.to_owned()))?),
            "allow" => allow.extend(names?),
            "deny" => deny.extend(names?),
            _ => {
                return Err(wrong(
                    "unknown key. The keys are role, allow and deny".to_owned(),
                ));
            }
        }
    }
    Ok((new_role, [allow, deny]))
}

fn table(out: Out, entries: &[Entry]) -> String {
    let header = [
        "kind",
        "name",
        "role",
        "services",
        "status",
        "key since",
        "until",
        "connected from",
    ];
    out.table(header, entries, |entry| {
        [
            entry.kind.clone(),
            dash(Some(&entry.name)),
            dash(Some(&entry.role)),
            dash(Some(entry.services.join(","))),
            dash(Some(&entry.standing)),
            dash(entry.key_since_ms),
            dash(entry.until_ms),
            dash(Some(entry.connected_from.join(","))),
        ]
    })
}
