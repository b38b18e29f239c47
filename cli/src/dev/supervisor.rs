//! Keeps servers and agents running: restarts each one that dies, after a delay.

use super::{
    child::{Running, Start, wording},
    event::{Event, Who},
    folder::Folder,
    store::{NODES, Store},
};
use crate::{exit::Failure, signals};
use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

/// Restart delay of a server. It gives people time to see the effect.
const SERVER_AFTER: Duration = Duration::from_secs(5);
/// Restart delay of an agent, as short as that of a service manager.
const AGENT_AFTER: Duration = Duration::from_secs(1);

/// Whether the processes must stop, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Stop {
    #[default]
    Not,
    InOrder,
    AtOnce,
}

/// Processes of one kind, each with a task that restarts it.
#[derive(Default)]
struct Group {
    tasks: JoinSet<()>,
    stop: watch::Sender<Stop>,
}

/// All servers and agents.
pub struct Supervisor {
    program: PathBuf,
    servers: Group,
    agents: Group,
    sender: mpsc::UnboundedSender<Event>,
    /// The events of these processes.
    pub events: mpsc::UnboundedReceiver<Event>,
}

impl Supervisor {
    /// Starts all servers of the folder.
    ///
    /// # Errors
    /// When a server cannot start. No server runs then.
    pub fn start(folder: &Folder) -> Result<Self, Failure> {
        let program = std::env::current_exe()
            .map_err(|why| Failure::local(format!("this program's path is unknown: {why}")))?;
        let (sender, events) = mpsc::unbounded_channel();
        let mut supervisor = Self {
            program,
            servers: Group::default(),
            agents: Group::default(),
            sender,
            events,
        };
        for id in folder.ids() {
            let arguments = with_config(&["server"], &folder.config(id));
            supervisor.spawn(Who::Server(id), arguments, folder.log(id))?;
        }
        Ok(supervisor)
    }

    /// Starts all agents.
    ///
    /// # Errors
    /// When an agent cannot start.
    pub fn start_agents(&mut self, folder: &Folder) -> Result<(), Failure> {
        for (node, ports) in NODES.into_iter().zip(&folder.nodes) {
            let config = folder.agent_config(node);
            let arguments = match folder.store {
                Store::Redis(_) | Store::Mysql(_) => with_config(&["agent"], &config),
                Store::BuiltIn => {
                    let mut arguments = with_config(&["dev-part", "agent"], &config);
                    arguments.extend(["--store".into(), ports.store().to_string().into()]);
                    arguments.extend(["--folder".into(), folder.node(node).into()]);
                    arguments
                }
            };
            self.spawn(Who::Agent(node), arguments, folder.agent_log(node))?;
        }
        Ok(())
    }

    /// Starts a process, and the task that restarts it.
    fn spawn(&mut self, who: Who, arguments: Vec<OsString>, log: PathBuf) -> Result<(), Failure> {
        let (group, again_after) = match who {
            Who::Server(_) => (&mut self.servers, SERVER_AFTER),
            Who::Agent(_) | Who::Store(..) => (&mut self.agents, AGENT_AFTER),
        };
        let restarter = Restarter {
            who,
            start: Start {
                program: self.program.clone(),
                arguments,
                log,
            },
            again_after,
            events: self.sender.clone(),
            stop: group.stop.subscribe(),
        };
        let running = restarter.spawn(false)?;
        group.tasks.spawn(restarter.run(running));
        Ok(())
    }

    /// Stops the agents with SIGTERM, or kills them after another signal. No agent starts an instance
    /// afterwards.
    pub async fn stop_agents(&mut self, in_order: bool, signals: &mut signals::Stop) {
        self.agents.stop(in_order, signals).await;
    }

    /// Stops the servers with SIGTERM, or kills them after another signal. Nothing runs afterwards.
    pub async fn stop(mut self, in_order: bool, signals: &mut signals::Stop) {
        self.agents.stop(false, signals).await;
        self.servers.stop(in_order, signals).await;
    }
}

fn with_config(command: &[&str], config: &Path) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = command.iter().map(OsString::from).collect();
    arguments.extend(["--die-with-parent", "--config"].map(OsString::from));
    arguments.push(config.into());
    arguments
}

impl Group {
    async fn stop(&mut self, in_order: bool, signals: &mut signals::Stop) {
        self.stop.send_replace(if in_order {
            Stop::InOrder
        } else {
            Stop::AtOnce
        });
        loop {
            tokio::select! {
                ended = self.tasks.join_next() => if ended.is_none() { return },
                _ = signals.next() => { self.stop.send_replace(Stop::AtOnce); }
            }
        }
    }
}

/// The data of the task that restarts one process.
struct Restarter {
    who: Who,
    start: Start,
    again_after: Duration,
    events: mpsc::UnboundedSender<Event>,
    stop: watch::Receiver<Stop>,
}

impl Restarter {
    fn spawn(&self, again: bool) -> Result<Running, Failure> {
        let running = self.start.spawn()?;
        let (who, pid) = (self.who, running.pid);
        self.tell(Event::Started { who, pid, again });
        Ok(running)
    }

    fn tell(&self, event: Event) {
        // The receiver is gone during the shutdown. The event is not needed then.
        let _unheard = self.events.send(event);
    }

    async fn run(mut self, mut running: Running) {
        loop {
            let status = tokio::select! {
                status = running.ended() => status,
                how = stop_requested(&mut self.stop) => return self.end(running, how).await,
            };
            self.tell(Event::Died {
                who: self.who,
                pid: running.pid,
                how: wording(status),
                restart_after: Some(self.again_after),
            });
            running = loop {
                tokio::select! {
                    () = tokio::time::sleep(self.again_after) => {}
                    _ = stop_requested(&mut self.stop) => return,
                }
                match self.spawn(true) {
                    Ok(running) => break running,
                    Err(failure) => self.tell(Event::Trouble {
                        what: failure.to_string(),
                    }),
                }
            };
        }
    }

    async fn end(&mut self, running: Running, how: Stop) {
        if how == Stop::AtOnce {
            return running.stop(false).await;
        }
        tokio::select! {
            () = running.stop(true) => {}
            // This drops `running`, which kills the process.
            _ = self.stop.wait_for(|how| *how == Stop::AtOnce) => {}
        }
    }
}

async fn stop_requested(stop: &mut watch::Receiver<Stop>) -> Stop {
    // The sender is gone only when `dev` ends.
    stop.wait_for(|how| *how != Stop::Not)
        .await
        .map_or(Stop::AtOnce, |how| *how)
}
