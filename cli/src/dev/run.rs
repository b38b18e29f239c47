//! Runs the demo cluster, from the first process to the last.

use super::{
    DevArgs,
    event::{Event, millis},
    folder::Folder,
    frame::Frame,
    kind::Kind,
    seen::Seen,
    setup,
    store::{Processes, traffic},
    supervisor::Supervisor,
    try_next::{Invocation, suggestions},
    view::View,
    watcher, writer,
};
use crate::{
    args::SERVERS_DEFAULT,
    cluster::Cluster,
    context::Context,
    exit::{Exit, Failure},
    lock,
    output::{self, Out, Screen},
    signals,
};
use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tenure_core::{Endpoint, RecordKind};
use tokio::task::JoinSet;

/// Refresh interval of the live view.
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(super) async fn run(args: DevArgs, context: &Context) -> Result<Exit, Failure> {
    let mut stop = signals::Stop::new(true)?;
    let (given, wanted) = (args.data_dir.as_deref(), args.wanted());
    let folder = Folder::open(given, args.servers, args.free_ports, &wanted)?;
    folder.check_ports()?;
    let login = super::secure::prepare(&folder, args.secure)?;
    let mut dev = Dev::start(folder, login, args.no_view, context)?;
    let lived = tokio::select! {
        lived = dev.live() => lived,
        _ = stop.next() => Ok(()),
    };
    // Close the view first, so that later messages appear on the normal screen.
    dev.screen = None;
    let in_order = !dev.folder.is_temporary();
    // Stop the agents first. Otherwise they would restart the instances.
    dev.supervisor.stop_agents(in_order, &mut stop).await;
    let hurried = tokio::select! {
        () = dev.processes.stop(in_order) => false,
        _ = stop.next() => true,
    };
    if hurried {
        dev.processes.stop(false).await;
    }
    dev.supervisor.stop(in_order && !hurried, &mut stop).await;
    dev.processes.sweep().await;
    let data = dev.folder.path().display().to_string();
    let is_kept = !dev.folder.is_temporary();
    let kind = dev.folder.store.kind();
    drop(dev.folder);
    lived?;
    farewell(kind, &dev.seen, is_kept.then_some(data.as_str()));
    Ok(Exit::Ok)
}

fn farewell(kind: Kind, seen: &Mutex<Seen>, kept: Option<&str>) {
    let seen = lock(seen);
    let data = match kept {
        Some(path) => format!("the data stays in {path}"),
        None => "the data is removed".to_owned(),
    };
    output::remark(&format!(
        "stopped: {} acknowledged {} writes, longest gap {} ms; the servers {}, longest gap {} ms; \
         {data}",
        kind.name(),
        seen.traffic.acknowledged,
        millis(seen.traffic.longest),
        seen.written.acknowledged,
        millis(seen.written.longest)
    ));
}

/// The running demo cluster.
pub(super) struct Dev {
    pub(super) folder: Folder,
    pub(super) supervisor: Supervisor,
    pub(super) processes: Processes,
    view: View,
    seen: Arc<Mutex<Seen>>,
    screen: Option<Screen>,
    invocation: Invocation,
    pub(super) servers: Vec<Endpoint>,
    /// The address of the page. In a secure cluster, the command that serves it.
    page: String,
    /// The login of an admin. None in an open cluster.
    pub(super) login: Option<PathBuf>,
    origin: Instant,
    out: Out,
    no_view: bool,
}

impl Dev {
    fn start(
        folder: Folder,
        login: Option<PathBuf>,
        no_view: bool,
        context: &Context,
    ) -> Result<Self, Failure> {
        let servers = endpoints(&folder)?;
        let program = std::env::args_os().next();
        let named = unless_default(&servers);
        let invocation = Invocation::new(program.as_deref(), named.as_deref(), &folder.topology())
            .with_login(login.as_deref());
        let processes = Processes::begin(folder.path(), folder.store.kind())?;
        let supervisor = Supervisor::start(&folder)?;
        output::remark(&format!(
            "starting {} server(s) in {}",
            servers.len(),
            folder.path().display()
        ));
        Ok(Self {
            view: View::new(&servers, folder.store.kind()),
            page: match login {
                Some(_) => invocation.ui(),
                None => format!("http://{}", folder.ports(1).api()),
            },
            folder,
            supervisor,
            processes,
            seen: Arc::default(),
            screen: None,
            invocation,
            servers,
            login,
            origin: Instant::now(),
            out: context.out,
            // Without a terminal, the live view would be invisible.
            no_view: no_view || context.out.json || !Screen::is_there(),
        })
    }

    /// Runs until an error, or until the future is dropped.
    async fn live(&mut self) -> Result<(), Failure> {
        let cluster = self.ready().await?;
        let mut tasks = JoinSet::new();
        tasks.spawn(watcher::watch(cluster.clone(), self.seen.clone()));
        tasks.spawn(watcher::receipts(cluster.clone(), self.seen.clone()));
        let client = || cluster.client().clone();
        tasks.spawn(writer::run(client(), self.seen.clone(), self.origin));
        let kind = self.folder.store.kind();
        tasks.spawn(traffic::run(client(), kind, self.seen.clone(), self.origin));
        tasks.spawn(setup::simulate(cluster.clone(), kind, self.seen.clone()));
        for (id, api) in (1..).zip(&self.servers) {
            tasks.spawn(watcher::look(
                cluster.clone(),
                id,
                api.clone(),
                self.seen.clone(),
            ));
        }
        self.tell_ready(&cluster).await?;
        if !self.no_view {
            self.screen = Screen::open();
        }
        let mut tick = tokio::time::interval(LOOK_EVERY);
        loop {
            tokio::select! {
                event = self.supervisor.events.recv() => {
                    if let Some(event) = event {
                        self.tell(event)?;
                    }
                }
                _ = tick.tick() => self.look()?,
            }
        }
    }

    async fn tell_ready(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let leader = cluster.status().await?.status.leader.map(|id| id.0);
        let pid = leader
            .and_then(|id| self.view.server(id))
            .and_then(super::view::Row::pid);
        let named: Vec<&str> = self.servers.iter().map(Endpoint::as_str).collect();
        self.view.leader = leader;
        self.tell(Event::Ready {
            leader,
            pid,
            servers: named.join(","),
        })?;
        if self.no_view && !self.out.json {
            output::raw(&format!("The live page: {}", self.page))?;
            self.suggest(cluster).await?;
        }
        Ok(())
    }

    /// Without a live view, the suggestions are printed once.
    async fn suggest(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let state = cluster
            .state(&[RecordKind::Node, RecordKind::Assignment], &[])
            .await?;
        for (what, commands) in &suggestions(&self.invocation, &self.view, &state) {
            output::raw(what)?;
            commands
                .iter()
                .try_for_each(|command| output::raw(&format!("      {command}")))?;
        }
        Ok(())
    }

    pub(super) fn tell(&mut self, event: Event) -> Result<(), Failure> {
        let now = self.origin.elapsed();
        if self.no_view {
            let ms = millis(now);
            let text = || {
                let rows = event.rows();
                let rows: Vec<String> = rows.iter().map(|row| output::escape(row)).collect();
                let rows = rows.join("\n             ");
                format!("[{:>4}.{:03}] {rows}", ms / 1_000, ms % 1_000)
            };
            self.out.line(&event.shape(now), text)?;
        }
        self.view.happened(event, now);
        Ok(())
    }

    fn look(&mut self) -> Result<(), Failure> {
        for event in self.processes.look() {
            self.tell(event)?;
        }
        let now = self.origin.elapsed();
        let seen = self.seen.clone();
        let seen = lock(&seen);
        let events = self.view.look(&seen, now);
        events.into_iter().try_for_each(|event| self.tell(event))?;
        if let Some(screen) = &mut self.screen {
            let data = match self.folder.is_temporary() {
                true => format!(
                    "data in {}, removed at the end",
                    self.folder.path().display()
                ),
                false => format!("data in {}", self.folder.path().display()),
            };
            let frame = Frame {
                invocation: &self.invocation,
                page: &self.page,
                data: &data,
                size: screen.size(),
            };
            screen.draw(&frame.lines(&self.view, &seen, now));
        }
        Ok(())
    }
}

fn endpoints(folder: &Folder) -> Result<Vec<Endpoint>, Failure> {
    let api = |id| folder.ports(id).api().to_string();
    folder
        .ids()
        .map(|id| Endpoint::new(&api(id)).map_err(Failure::local))
        .collect()
}

/// The value of `--server` for suggested commands. None if the default works. A few servers are enough,
/// because they name the others.
fn unless_default(servers: &[Endpoint]) -> Option<String> {
    const NAMED_MAX: usize = 3;
    let named: Vec<&str> = servers
        .iter()
        .take(NAMED_MAX)
        .map(Endpoint::as_str)
        .collect();
    let is_default = SERVERS_DEFAULT
        .split(',')
        .any(|server| named.contains(&server));
    // Without `--server`, a pasted command would go to the real cluster of this machine.
    let has_login = std::env::var_os("TENURE_LOGIN").is_some()
        || crate::home::Home::find().any_login().is_some();
    (!is_default || has_login).then(|| named.join(","))
}
