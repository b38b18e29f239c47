//! `recover`: leads from lost servers to a working cluster.
//!
//! Without a leader, it restores this machine's server, after it has asked the other machines
//! whether the cluster lives on. With a leader, it gives the word for which the findings wait
//! (`recover/finish.rs`). Either way it asks the operator once, and can be repeated.

mod drill;
mod finish;
mod invitations;
mod plan;
mod situation;
mod source;

use super::local_server::{actor, has_leader, own_server, started_server};
use super::{Context, backup::Contents, cluster::agreed, join};
use crate::{
    exit::{CommandError, Exit},
    home::{Home, Reach},
    output::{self, lines},
    units::Units,
};
use clap::Args;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tenure_client::Client;
use tenure_core::records::ASSURED_MAX;
use tenure_core::values::NodeName;
use tenure_server::{Backup, KeySource, RestorePlan, ServerConfig};

/// A cluster to recover.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this command when most of Tenure's servers are lost for good, and whenever `tenure status` asks
for it. Run it on a machine whose server has survived, or with a backup on any machine.

It first asks the other servers and the agents, and refuses if the cluster is alive and this machine
is only cut off. It shows who is missing and what you risk, and asks once. This machine's server then
becomes the only one, each service gets a primary, and the command prints what to run on the new
machines. They may have new addresses.

With the package, the command stops and starts the server. Without it, stop the server first, start
it when the command says so, and run `tenure recover` once more.

The exit code is 1 if you have not agreed, or if the recovery waits for something that the output
names. docs/guides/disaster-recovery.md walks through each case.

Example:
  tenure recover
  tenure recover tenure.backup --passphrase-file passphrase --drill
  tenure recover tenure.backup --passphrase-file passphrase --address 10.0.0.7
  tenure recover topology.toml --cluster prod-1 --address 10.0.0.7")]
pub struct RecoverArgs {
    /// A backup, or a topology file that ends in .toml [default: this server's data directory]
    source: Option<PathBuf>,
    /// Accept another data directory as the source, although nothing can prove that it is genuine
    #[arg(long, requires = "source")]
    directory: bool,
    /// The server's configuration file; it is written if it is missing [default: that of
    /// `tenure init`]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// IP address or host name at which other machines reach this one; needed if there is no
    /// server.toml
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Port for clients and agents, if there is no server.toml; Raft uses the next port
    #[arg(long, default_value_t = join::API_PORT, value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: u16,
    /// Name of the cluster; needed to restore from a topology file if there is no server.toml
    #[arg(long, value_name = "NAME")]
    cluster: Option<NodeName>,
    /// File with the passphrase of the backup
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Create a new CA because the old one's key is lost; every node and user must join again
    #[arg(long)]
    new_ca: bool,
    /// Only test the backup on a temporary server that talks to nobody; this is safe beside a
    /// running cluster
    #[arg(long, requires = "source", conflicts_with_all = ["address", "port"])]
    pub(super) drill: bool,
    /// State that this node's former machine is off, although something answers at its address
    #[arg(long, value_name = "NODE", conflicts_with = "drill")]
    gone: Vec<NodeName>,
    /// Wait for this node although it does not answer, because it will come back
    #[arg(long, value_name = "NODE", conflicts_with = "drill")]
    wait_for: Vec<NodeName>,
    /// Begin an era above this one, which agents claim without a proof; only if `tenure status`
    /// asks for it
    #[arg(long, value_name = "ERA", conflicts_with = "source")]
    after_era: Option<u64>,
    /// Agree to the plan without being asked, which states that the missing machines are off
    #[arg(short, long)]
    yes: bool,
}

impl RecoverArgs {
    /// The nodes that the operator declares gone by agreeing, given those that do not answer.
    fn gone_among(&self, silent: BTreeSet<NodeName>) -> BTreeSet<NodeName> {
        let silent = silent
            .into_iter()
            .filter(|node| !self.wait_for.contains(node));
        // The others count against the majority that the restored server needs.
        self.gone
            .iter()
            .cloned()
            .chain(silent)
            .take(ASSURED_MAX)
            .collect()
    }

    /// Shows the plan, and asks unless the operator has agreed beforehand.
    fn agree_to(&self, plan: &[Section], context: &Context) -> Result<bool, CommandError> {
        for Section { title, items } in plan.iter().filter(|section| !section.items.is_empty()) {
            output::remark(title);
            for item in items {
                output::remark(&context.out.item(&output::escape(item)));
            }
            output::remark("");
        }
        let has_agreed = self.yes || agreed("this recovery")?;
        if !has_agreed {
            output::remark("Nothing was changed.");
        }
        Ok(has_agreed)
    }
}

/// A part of the plan to which an operator agrees.
#[derive(serde::Serialize)]
struct Section {
    title: &'static str,
    items: Vec<String>,
}

pub(super) async fn run(args: RecoverArgs, context: &Context) -> Result<Exit, CommandError> {
    let home = Home::find();
    let file = args.config.clone().unwrap_or_else(|| home.server());
    let config = file.exists().then(|| ServerConfig::load(&file));
    let config = config.transpose().map_err(CommandError::invalid)?;
    if args.drill {
        let (backup, keys) = source::open(&args, config.as_ref(), &file).await?;
        return drill::run(backup, &keys, context).await;
    }
    let own = match (&config, &args.source) {
        (Some(config), Some(_)) => own_server(config, context).await,
        (Some(config), None) => started_server(config, context).await,
        (None, _) => None,
    };
    if args.source.is_none() {
        let client = match &config {
            Some(_) => own.clone(),
            None => any_server(context).await,
        };
        if let Some(client) = client
            && has_leader(&client).await
        {
            return finish::run(&client.ops(), &args, finish::Consent::Ask, context).await;
        }
        home.require_rights()?;
    }
    let restoring = Restoring {
        units: Units::find(&home).filter(|_| file == home.server()),
        home,
        file,
        args: &args,
        context,
    };
    restoring.run(config, own).await
}

/// A client for an admin who is not on a server's machine.
async fn any_server(context: &Context) -> Option<Client> {
    let reach = Reach::known(&context.global);
    let options = context.options(&reach).ok()?.for_any_distance();
    Client::connect(reach.servers, options).await.ok()
}

/// One restore of this machine's server.
struct Restoring<'a> {
    home: Home,
    /// The server's configuration, which may not exist yet.
    file: PathBuf,
    /// None without the package.
    units: Option<Units>,
    args: &'a RecoverArgs,
    context: &'a Context,
}

impl Restoring<'_> {
    /// `running` reaches this machine's server, if that is running.
    async fn run(
        &self,
        config: Option<ServerConfig>,
        running: Option<Client>,
    ) -> Result<Exit, CommandError> {
        let (backup, keys) = match running.as_ref().filter(|_| self.args.source.is_none()) {
            Some(server) => (source::of_running(server).await?, KeySource::default()),
            None => source::open(self.args, config.as_ref(), &self.file).await?,
        };
        let (target, new_text) = match &config {
            Some(config) => (config.clone(), None),
            None => {
                let text = source::new_config(self.args, &self.home, &backup)?;
                let parsed = ServerConfig::parse(&self.file, &text);
                (parsed.map_err(CommandError::invalid)?, Some(text))
            }
        };
        let contents = Contents::of(&backup).text();
        let preview = self.plan(&target, backup, &keys).await?;
        if config.is_some() {
            self.check_address(preview.api())?;
        }
        if running.is_some() && self.units.is_none() {
            return Err(CommandError::invalid(
                "no server has a quorum, but this machine's server is running. Stop it, and run this command again",
            ));
        }
        let gone = self.args.gone_among(preview.survey.silent());
        let plan = describe(&contents, &preview, &target, &keys, &gone);
        if !self.args.agree_to(&plan, self.context)? {
            return Ok(Exit::Warning);
        }
        let restored = self.replace(config.as_ref(), &target, gone, new_text).await;
        let Some(units) = self.units else {
            return self.tell_to_start(&restored?, &target, &plan);
        };
        // After a refusal, the server goes on as it was.
        if restored.is_ok() || running.is_some() {
            self.home.hand_over()?;
            units.start("tenure-server")?;
        }
        restored?;
        let server = started_server(&target, self.context).await.ok_or_else(|| {
            CommandError::local(
                "the restored server does not answer. See `journalctl -u tenure-server`, and run `tenure recover` again",
            )
        })?;
        finish::run(
            &server.ops(),
            self.args,
            finish::Consent::Given,
            self.context,
        )
        .await
    }

    /// `--address` goes only into a new server.toml, so another one must not pass for applied.
    fn check_address(&self, api: &str) -> Result<(), CommandError> {
        let host = api.rsplit_once(':').map_or(api, |(host, _)| host);
        match &self.args.address {
            Some(address) if address.trim_matches(['[', ']']) != host.trim_matches(['[', ']']) => {
                Err(CommandError::invalid(format!(
                    "--address is {address}, but {} gives this server the address {api}. Correct that file, or leave \
                     out --address",
                    self.file.display()
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn plan(
        &self,
        config: &ServerConfig,
        backup: Backup,
        keys: &KeySource,
    ) -> Result<RestorePlan, CommandError> {
        // The plan finishes an interrupted restore, which the server's user may have made up.
        let _as_server = self.home.act_as_server(config.data_dir())?;
        let planned = RestorePlan::plan(config.clone(), backup, keys, actor(self.context)).await;
        planned.map_err(CommandError::fatal)
    }

    /// Stops the server, and writes its data directory. The operator may have taken minutes to
    /// agree, so this asks the other machines again.
    async fn replace(
        &self,
        present: Option<&ServerConfig>,
        target: &ServerConfig,
        gone: BTreeSet<NodeName>,
        new_text: Option<String>,
    ) -> Result<RestorePlan, CommandError> {
        if let Some(units) = self.units {
            units.systemctl(&["stop", "tenure-server"])?;
        }
        let (backup, keys) = source::open(self.args, present, &self.file).await?;
        let mut plan = self.plan(target, backup, &keys).await?;
        let gone = &gone & &self.args.gone_among(plan.survey.silent());
        plan.declare_gone(gone).map_err(CommandError::fatal)?;
        let as_server = self.home.act_as_server(target.data_dir())?;
        plan.carry_out().await.map_err(CommandError::fatal)?;
        drop(as_server);
        // Half a file would make the next attempt fail, so it is replaced in one step.
        let written = new_text.map(|text| tenure_host::secret::write(&self.file, text.as_bytes()));
        written.transpose().map_err(CommandError::local)?;
        Ok(plan)
    }

    fn tell_to_start(
        &self,
        restored: &RestorePlan,
        config: &ServerConfig,
        plan: &[Section],
    ) -> Result<Exit, CommandError> {
        let shape = serde_json::json!({
            "changed": true,
            "server": config.server(),
            "revision": restored.state.revision(),
            "gone": restored.state.recovery().assurances.gone,
            "plan": plan,
        });
        self.context.out.show(&shape, || {
            lines([
                "The cluster's state is restored. Next, start the server:",
                &format!("  {}", self.home.start("server")),
                "Then finish the recovery:",
                "  tenure recover",
            ])
        })?;
        Ok(Exit::Ok)
    }
}

fn describe(
    contents: &str,
    restore: &RestorePlan,
    config: &ServerConfig,
    keys: &KeySource,
    gone: &BTreeSet<NodeName>,
) -> [Section; 3] {
    let mut steps = vec![
        format!("It restores {contents}. Later changes to Tenure's own state are lost."),
        format!(
            "Server {} at {} becomes the only server. Whatever is in its data directory now is kept in {}.",
            config.server(),
            restore.api(),
            restore.aside.display()
        ),
    ];
    steps.extend(plan::consequences(
        restore,
        config.is_secure() || keys.is_new,
    ));
    [
        Section {
            title: "No server has a quorum. The machines have answered as follows:",
            items: plan::answers(restore),
        },
        Section {
            title: "What this recovery does:",
            items: steps,
        },
        Section {
            title: "What you risk:",
            items: plan::risks(gone),
        },
    ]
}
