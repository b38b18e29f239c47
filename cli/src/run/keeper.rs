//! The keeper: it is the node, and the program's parent. This has what the two kinds of service
//! share: [`singleton`](super::singleton) and [`peer`](super::peer) have the rest.

use super::backstop::Tripwire;
use super::readiness::ReadyNotifier;
use super::{CANNOT_START, FRONT, PASSED, RunArgs, Signals, Stop, asks_to_stop, tree};
use crate::{context::Context, exit::CommandError, home::Reach};
use rustix::process::{self, Pid, Signal};
use std::{ffi::OsStr, process::Command, time::Duration};
use tenure_client::{Client, Consistency, Node};
use tenure_core::access::Principal;
use tenure_core::records::ServiceKind;
use tenure_core::state::{Filter, RecordKind, State};

/// `pkill tenure` does not match this name. So the keeper lives to hand the role over.
pub const NAME: &str = "run-keeper";

/// How often the keeper looks whether the front is stopped.
pub const LOOK_EVERY: Duration = Duration::from_millis(100);

/// How long a node whose program has failed its check stands back, so that another machine gets the
/// role if one can.
pub const STANDS_BACK_FOR: Duration = Duration::from_secs(1);

pub const STARTING: &str = "the program is starting";
pub const WAS_KILLED: &str = "`tenure run` was killed";

/// The variables from which a program learns its epoch.
pub const EPOCH: &str = "TENURE_EPOCH";
pub const GATE: &str = "TENURE_GATE";

pub struct Keeper<'a> {
    pub args: &'a RunArgs,
    pub front: Pid,
    pub readiness: &'a ReadyNotifier,
    signals: Signals,
    /// Whether a signal has asked the wrapper to end.
    pub is_stopping: bool,
    /// Whether the leader has ever told this node to stand by for a primary.
    pub is_known_as_standby: bool,
}

/// A program that was started.
pub struct Program {
    pub pid: Pid,
    pub tripwire: Tripwire,
}

impl Program {
    /// Kills all its processes, and waits until they are gone.
    pub async fn kill(self) {
        drop(self.tripwire);
        tree::kill_all(&[]).await;
    }
}

/// What the keeper has once it has joined.
struct Joined {
    client: Client,
    node: Node,
    name: String,
    kind: Option<ServiceKind>,
}

/// Returns the exit code of the wrapper.
pub async fn run(args: &RunArgs, context: &Context, front: Pid) -> Result<i32, Stop> {
    let signals = Signals::new()?;
    // Ctrl-Z, or a signal to the front's process group, would hit both processes.
    process::setsid()?;
    rustix::thread::set_name(&std::ffi::CString::new(NAME).unwrap_or_default())?;
    // Any signal would do that only wakes the keeper.
    process::set_parent_process_death_signal(Some(Signal::CHILD))?;
    tree::adopt_orphans()?;
    let readiness = ReadyNotifier::start(args.probe, front).await?;
    let mut keeper = Keeper {
        args,
        front,
        readiness: &readiness,
        signals,
        is_stopping: false,
        is_known_as_standby: false,
    };
    let Joined {
        client,
        node,
        name,
        kind,
    } = tokio::select! {
        joined = join(args, context) => joined?,
        () = async { while !keeper.must_end() { keeper.wake(LOOK_EVERY).await; } } => return Ok(0),
    };
    let ended = match kind {
        Some(ServiceKind::Peers) => keeper.serve_as_peer(&node, &client, &name).await,
        Some(ServiceKind::Primary | ServiceKind::Copies) | None => {
            keeper.serve_as_singleton(&node).await
        }
    };
    readiness.set_not_ready("`tenure run` is ending");
    // After an error, the program may still be running.
    tree::kill_all(&[]).await;
    node.leave().await;
    ended
}

async fn join(args: &RunArgs, context: &Context) -> Result<Joined, Stop> {
    let reach = Reach::find(&context.global).await?;
    let client =
        Client::new(reach.servers.clone(), context.options(&reach)?).map_err(CommandError::from)?;
    let (service, state) = (args.service.as_str(), read(&client).await?);
    let kind = state
        .services()
        .get(&args.service)
        .map(|found| found.kind());
    if kind == Some(ServiceKind::Peers) {
        check_options_of_peer(args)?;
    }
    let principal = client.credentials().map(|own| own.principal());
    let name = match (&args.node, principal) {
        (Some(name), _) => name.to_string(),
        (None, Some(Principal::Node(id))) => {
            let own = state.nodes().get(&id).map(|node| node.name.to_string());
            own.ok_or_else(|| {
                CommandError::invalid(format!(
                    "the credentials file is for a node that is no longer in the cluster (id {id}). Create a \
                     new join token with `tenure invite node`, and join again"
                ))
            })?
        }
        (None, _) => format!("{}-{service}", crate::home::host_name()?),
    };
    let mut node = match &args.endpoint {
        Some(endpoint) => client.node(&name).instance_at(service, endpoint.as_str()),
        None => client.node(&name).instance(service),
    };
    node = args
        .zone
        .iter()
        .fold(node, |node, zone| node.zone(zone.as_str()));
    node = args
        .preference
        .into_iter()
        .fold(node, |node, preference| node.preference(preference));
    node = args
        .pledges
        .into_iter()
        .fold(node, |node, address| node.pledges_at(address));
    if args.ephemeral {
        node = node.ephemeral();
    }
    if args.warm || kind == Some(ServiceKind::Peers) {
        node = node.not_ready(STARTING);
    }
    Ok(Joined {
        node: node.join().await?,
        client,
        name,
        kind,
    })
}

fn check_options_of_peer(args: &RunArgs) -> Result<(), CommandError> {
    let service = &args.service;
    if args.warm {
        return Err(CommandError::invalid(format!(
            "{service} is a service of peers, which has no standbys. Leave out --warm"
        )));
    }
    if args.endpoint.is_none() {
        return Err(CommandError::invalid(format!(
            "{service} is a service of peers, so clients need the program's address. Give it with --endpoint HOST:PORT"
        )));
    }
    Ok(())
}

/// Reads the nodes and the services. A machine may boot before the servers, so this waits for them.
async fn read(client: &Client) -> Result<State, Stop> {
    let filter = Filter {
        kinds: [RecordKind::Node, RecordKind::Service].into(),
        ..Filter::default()
    };
    loop {
        match client
            .discovery()
            .list(&filter, Consistency::Linearizable)
            .await
        {
            Ok(listed) => {
                let mut state = State::default();
                for record in listed.records {
                    state.put(record);
                }
                return Ok(state);
            }
            Err(why) if why.is_retryable() => {
                tracing::warn!(%why, "cannot join the cluster yet; retrying")
            }
            // The join fails for the same reason, and says which credentials it needs.
            Err(_) if client.credentials().is_none() => return Ok(State::default()),
            Err(why) => return Err(CommandError::from(why).into()),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

impl Keeper<'_> {
    /// Starts the program, with one more variable if that is given.
    pub fn start(&self, variable: Option<(&str, &OsStr)>) -> Result<Program, Stop> {
        let (program, arguments) = self
            .args
            .program
            .split_first()
            .ok_or_else(|| CommandError::invalid("no program was given. Put it after --"))?;
        let mut command = Command::new(program);
        // Another `tenure run` may have set them for this one.
        for inherited in [FRONT, EPOCH, GATE] {
            command.env_remove(inherited);
        }
        command
            .args(arguments)
            .envs(variable)
            .env("TENURE_SERVICE", self.args.service.as_str());
        let tripwire = Tripwire::around(&mut command)?;
        let failed = |why| {
            Stop(
                CANNOT_START,
                CommandError::local(format!("cannot start {}: {why}", program.display())),
            )
        };
        let pid = Pid::from_child(&command.spawn().map_err(failed)?);
        Ok(Program { pid, tripwire })
    }

    /// Why an exit with this code is a failure. None if it is not.
    pub fn failure_of_exit(&self, code: i32) -> Option<String> {
        (code != 0 && !self.is_stopping).then(|| format!("the program has exited with code {code}"))
    }

    /// Waits at most this long. Returns a signal for the program. You may drop the future.
    pub async fn wake(&mut self, within: Duration) -> Option<Signal> {
        let signal = tokio::time::timeout(within, self.signals.next())
            .await
            .ok()?;
        self.is_stopping |= asks_to_stop(signal);
        PASSED.contains(&signal).then_some(signal)
    }

    pub fn is_orphan(&self) -> bool {
        process::getppid() != Some(self.front)
    }

    pub fn must_end(&self) -> bool {
        self.is_stopping || self.is_orphan()
    }
}

/// A terminal sends its keys to the whole group, and a shell waits for its child to die of them.
pub fn send(program: Pid, signal: Signal) {
    let _has_ended = match [Signal::INT, Signal::QUIT, Signal::WINCH].contains(&signal) {
        true => process::kill_process_group(program, signal),
        false => process::kill_process(program, signal),
    };
}
