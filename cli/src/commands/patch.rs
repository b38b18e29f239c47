//! `node patch`: runs a command that stops this machine or its databases, when it is this machine's
//! turn.

use super::{Context, may_stop};
use crate::{
    args::DiscardArgs,
    exit::{CommandError, Exit},
    home::Home,
    output::remark,
    units::DROP_IN_PREFIX,
};
use clap::Args;
use std::{ffi::OsString, fs::File, path::Path, time::Duration};
use tenure_client::{
    Error,
    ops::{Ops, OpsErrorKind, PatchTurn},
};
use tenure_core::records::{Discard, InstanceRole, NodeRef};
use tenure_core::state::RecordKind;
use tenure_core::values::{Note, ServerId};
use tenure_host::file_lock::FileLock;
use tokio::{
    process::Command,
    signal::unix::{Signal, SignalKind, signal},
    time::{Instant, sleep},
};

/// The pause between two questions to the cluster. Every machine of a large one may be waiting.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How long the lock must stay free before a machine with a primary takes it. The others ask
/// several times meanwhile, so each primary moves only once, and to a machine that is patched.
const OTHERS_GET: Duration = Duration::from_secs(3);
/// How long the command waits for former primaries to follow. A fence may restart the database, and
/// a PostgreSQL that systemd stops while its unit is starting can hang.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(20);
/// The default of `--deadline`. The last machine waits for all the others.
const WAIT_FOR: Duration = Duration::from_secs(4 * 3_600);

/// What to run.
#[derive(Debug, Args)]
#[command(after_help = "\
This command waits until the cluster can do without this machine, takes the cluster's one lock for patching, moves
the machine's primaries away, and runs COMMAND. The lock ends when the machine's instances are in sync again, also
after a reboot. So you can start it on all machines at once, and they take turns. Machines with a primary come last.

If COMMAND fails, or the machine does not come back, the lock stays, and no other machine is patched. Repair the
machine, and then run this command again, or `tenure node activate NODE`.

The command waits for its turn for at most --deadline, which is 4h by default. The exit code is 1 if its turn has not
come by then, or if COMMAND fails.

Example:
  tenure node patch -- systemctl reboot
  tenure node patch -- systemctl restart mariadb
  tenure node patch -- sh -c 'apt upgrade -y && systemctl reboot'")]
pub struct PatchArgs {
    /// Keep the lock until the machine has rebooted; needed only if COMMAND ends before systemd
    /// knows of the reboot
    #[arg(long)]
    reboots: bool,
    /// Why you do this; other operators see it
    #[arg(long, value_parser = Note::new, default_value = "", hide_default_value = true)]
    reason: Note,
    #[command(flatten)]
    losing: DiscardArgs,
    /// The program to run, and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// One run of the command.
struct Patch<'a> {
    context: &'a Context,
    ops: Ops,
    node: NodeRef,
    server: Option<ServerId>,
    /// The latest reason for waiting that was printed.
    said: String,
    /// Whether this run has taken the lock. It may also find the lock of a run that has failed.
    took_lock: bool,
    /// Since when no node has been seen to have the lock.
    free_since: Instant,
    /// When this run first found that its command may begin.
    ready_since: Option<Instant>,
}

pub(super) async fn run(args: PatchArgs, context: &Context) -> Result<Exit, CommandError> {
    let (server, node) = may_stop::of_this_machine()?;
    let node = node.ok_or_else(|| {
        CommandError::invalid(
            "this machine is no node, so it cannot take the lock. Get a join token with `tenure invite node`, and run \
             `tenure join` with it here",
        )
    })?;
    let _alone = lock_machine()?;
    let ops = context.ops().await?;
    let mut patch = Patch {
        context,
        ops,
        node,
        server,
        said: String::new(),
        took_lock: false,
        free_since: Instant::now(),
        ready_since: None,
    };
    let mut signals = Signals::new()?;
    let turn = tokio::select! {
        turn = patch.await_turn(&args.reason, args.losing.discard) => turn,
        () = signals.next() => Err(CommandError::new(OpsErrorKind::Blocked, "interrupted while waiting")),
    };
    if let Err(why) = turn {
        return Err(patch.give_up(why).await);
    }
    tokio::select! {
        done = patch.work(&args) => done,
        () = signals.next() => match is_shutting_down().await {
            true => patch.say_reboot(),
            false => Err(patch.keeps_lock("interrupted after the command had begun")),
        },
    }
}

impl Patch<'_> {
    async fn advance(&mut self, reason: &Note, discard: Discard) -> Result<PatchTurn, Error> {
        if !self.took_lock && self.ops.patch_moves_primary(&self.node, discard).await? {
            if self.ops.is_patching().await? {
                self.free_since = Instant::now();
            } else if self.free_since.elapsed() < OTHERS_GET {
                let why = "This machine has a primary, so the others come first.";
                return Ok(PatchTurn::Waiting(why.to_owned()));
            }
        }
        let advancing = self.ops.advance_patch(&self.node, self.server, reason);
        let turn = advancing.await?;
        if matches!(turn, PatchTurn::Ready)
            && self.took_lock
            && self.ready_since.get_or_insert_with(Instant::now).elapsed() < FOLLOWS_WITHIN
            && (!self.databases_follow().await? || is_database_starting().await)
        {
            let why = format!("A database on {} has yet to follow its primary.", self.node);
            return Ok(PatchTurn::Preparing(why));
        }
        Ok(turn)
    }

    async fn databases_follow(&self) -> Result<bool, Error> {
        let kinds = [RecordKind::Node, RecordKind::Service, RecordKind::Instance];
        let state = self.ops.state(&kinds, &[]).await?;
        let own = state.find_node(&self.node).map(|record| record.id);
        let all = state
            .services()
            .keys()
            .flat_map(|name| state.instances(name));
        let mut databases = all.filter(|one| Some(one.node) == own && one.report.facts.is_database);
        Ok(databases.all(|one| matches!(one.report.role, Some((InstanceRole::Replica, _)))))
    }

    async fn await_turn(&mut self, reason: &Note, discard: Discard) -> Result<(), CommandError> {
        let until = self.deadline();
        loop {
            let why = match self.advance(reason, discard).await {
                Ok(PatchTurn::Ready) => return Ok(()),
                Ok(PatchTurn::Locked) => {
                    self.took_lock = true;
                    self.remark("This machine has taken the lock.");
                    continue;
                }
                Ok(PatchTurn::Waiting(why) | PatchTurn::Preparing(why)) => why,
                Err(why) => passing(why)?,
            };
            if !self.pause(&why, until).await {
                let what = format!("this machine's turn has not come in time. {why}");
                return Err(CommandError::new(OpsErrorKind::Blocked, what));
            }
        }
    }

    async fn work(&mut self, args: &PatchArgs) -> Result<Exit, CommandError> {
        let Some((program, arguments)) = args.command.split_first() else {
            return Err(CommandError::invalid("no command was given"));
        };
        let name = program.display();
        self.remark(&format!("It is the turn of {}. Running {name}.", self.node));
        let ended = Command::new(program).args(arguments).status().await;
        match ended {
            Ok(status) if status.success() => match args.reboots || is_reboot_due().await {
                true => self.say_reboot(),
                false => self.await_return().await,
            },
            // A shutdown may kill the command that has asked for it.
            Ok(_) if is_shutting_down().await => self.say_reboot(),
            Ok(status) => Err(self.keeps_lock(&format!("{name} has failed ({status})"))),
            Err(why) => {
                let why = CommandError::invalid(format!("cannot run {name}: {why}"));
                Err(self.give_up(why).await)
            }
        }
    }

    /// Ends a run whose command has not begun. The lock of an earlier run stays, because nothing
    /// has repaired what that one broke.
    async fn give_up(&self, why: CommandError) -> CommandError {
        match self.took_lock && self.ops.end_patch(&self.node).await.is_ok() {
            true => why.and("The command was not run."),
            false => {
                why.and("The command was not run. `tenure status` shows which node has the lock.")
            }
        }
    }

    async fn await_return(&mut self) -> Result<Exit, CommandError> {
        let until = self.deadline();
        loop {
            let why = match self.ops.end_patch(&self.node).await {
                Ok(true) => {
                    return self
                        .context
                        .changed(&format!("{} is patched, and in sync again.", self.node));
                }
                Ok(false) => format!(
                    "The instances and proxies of {} have yet to show that they work.",
                    self.node
                ),
                Err(why) => passing(why)?,
            };
            if !self.pause(&why, until).await {
                return Err(self
                    .keeps_lock("the command has succeeded, but this machine's instances or proxies do not work yet"));
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        Instant::now().checked_add(self.context.global.deadline_or(WAIT_FOR))
    }

    /// Says why the command waits, unless it has said so. False when the time is up.
    async fn pause(&mut self, why: &str, until: Option<Instant>) -> bool {
        // Messages that differ only in a duration or a count are the same reason.
        let gist = why.replace(|character: char| character.is_ascii_digit(), "");
        if gist != self.said {
            self.remark(&format!("Waiting. {why}"));
            self.said = gist;
        }
        sleep(ASK_EVERY).await;
        until.is_none_or(|until| Instant::now() < until)
    }

    fn remark(&self, text: &str) {
        if !self.context.out.json {
            remark(text);
        }
    }

    fn say_reboot(&self) -> Result<Exit, CommandError> {
        self.context.changed(&format!(
            "{} keeps the lock until it has rebooted, and is in sync again.",
            self.node
        ))
    }

    fn keeps_lock(&self, what: &str) -> CommandError {
        let node = &self.node;
        CommandError::new(
            OpsErrorKind::Blocked,
            format!(
                "{what}. {node} keeps the lock, so no other machine is patched. Repair this one, and then run this command \
                 again, or `tenure node activate {node}`"
            ),
        )
    }
}

/// The text of an error that another machine's reboot may have caused. Any other ends the command.
fn passing(why: Error) -> Result<String, CommandError> {
    match why.is_retryable() || why.may_have_happened() || matches!(why, Error::Rejected(_)) {
        true => Ok(format!("The cluster has not answered: {why}.")),
        false => Err(why.into()),
    }
}

/// The cluster's lock belongs to the node, so it would not keep two runs on one machine apart.
fn lock_machine() -> Result<FileLock, CommandError> {
    let directory = File::open(Home::find().config).map_err(CommandError::local)?;
    FileLock::acquire(directory).map_err(|_| {
        CommandError::new(
            OpsErrorKind::Blocked,
            "another `tenure node patch` is running on this machine. Wait until it has ended",
        )
    })
}

/// Whether the machine is shutting down, or systemd has a shutdown scheduled.
async fn is_reboot_due() -> bool {
    Path::new("/run/systemd/shutdown/scheduled").exists() || is_shutting_down().await
}

/// Whether systemd is stopping the machine, or has been asked to.
async fn is_shutting_down() -> bool {
    // logind holds a shutdown back while a program asks for a delay, as unattended-upgrades does.
    let delayed = "busctl --timeout=5 get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager \
        PreparingForShutdown";
    prints(delayed, "true").await || prints("systemctl is-system-running", "stopping").await
}

/// The signals that end the command.
struct Signals([Signal; 3]);

impl Signals {
    fn new() -> Result<Self, CommandError> {
        let listen = |kind| signal(kind).map_err(CommandError::local);
        Ok(Self([
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::hangup())?,
        ]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

/// A database's unit is still starting for a moment after the database has opened.
async fn is_database_starting() -> bool {
    let drop_ins = "systemctl show --state=activating --property=DropInPaths *.service";
    prints(drop_ins, DROP_IN_PREFIX).await
}

async fn prints(line: &str, word: &str) -> bool {
    let mut words = line.split(' ');
    let output = Command::new(words.next().unwrap_or_default())
        .args(words)
        .output()
        .await;
    output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains(word))
}
