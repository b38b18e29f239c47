//! The other processes that an agent needs: `tenure proxy`, and `tenure service leave` once a
//! service is ordered to leave.

use super::AgentArgs;
use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tenure_agent::{Handle, ProxyRequest, control, driver::health::Every};
use tokio::process::{Child, Command};

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The shortest time between two starts of a process.
const START_EVERY: Duration = Duration::from_secs(3);
/// While this file exists, `tenure-leave.path` runs `tenure service leave` as root.
const LEAVE_TRIGGER: &str = "/var/lib/tenure/agent/leave";

pub(super) struct Companions {
    /// None if systemd starts the processes.
    launcher: Option<Launcher>,
    proxy: Companion,
    leave: Companion,
}

struct Launcher {
    /// As it was at the start. After an upgrade, Linux names the deleted file.
    program: PathBuf,
    file: PathBuf,
    logs_json: bool,
}

#[derive(Default)]
struct Companion {
    child: Option<Child>,
    starts: Every,
}

impl Companion {
    fn is_running(&mut self) -> bool {
        self.child
            .as_mut()
            .is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }
}

impl Launcher {
    fn start(&self, words: &[&str]) -> std::io::Result<Child> {
        let mut command = Command::new(&self.program);
        command
            .args(words)
            .arg("--config")
            .arg(&self.file)
            .args(self.logs_json.then_some("--json"));
        command
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .spawn()
    }
}

impl Companions {
    pub(super) fn new(file: &Path, args: &AgentArgs, logs_json: bool) -> Self {
        let launcher = (!args.supervised).then(|| Launcher {
            program: std::env::current_exe().unwrap_or_else(|_| "tenure".into()),
            file: file.to_owned(),
            logs_json,
        });
        Self {
            launcher,
            proxy: Companion::default(),
            leave: Companion::default(),
        }
    }

    pub(super) async fn keep_up(&mut self, agent: &Handle) -> Infallible {
        loop {
            if let Err(why) = self.start_what_is_due(agent).await {
                tracing::warn!(%why, "cannot start another process of Tenure; the agent keeps trying");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn start_what_is_due(&mut self, agent: &Handle) -> std::io::Result<()> {
        let config = agent.config();
        if let Some(launcher) = self.launcher.as_ref().filter(|_| config.has_proxies())
            && !self.proxy.is_running()
            && ProxyRequest::Report
                .send(config.proxy_dir())
                .await
                .is_err_and(|why| control::is_absent(&why))
            && self.proxy.starts.is_due(START_EVERY)
        {
            self.proxy.child = Some(launcher.start(&["proxy"])?);
        }
        if !self.leave.is_running()
            && !agent.leaving().is_empty()
            && self.leave.starts.is_due(START_EVERY)
        {
            match &self.launcher {
                Some(launcher) => {
                    self.leave.child = Some(launcher.start(&["service", "leave", "--ordered"])?)
                }
                None => tokio::fs::write(LEAVE_TRIGGER, "").await?,
            }
        }
        Ok(())
    }

    /// Tells the proxy process to drain. It needs no agent for that.
    pub(super) async fn stop(&self, proxy_dir: &Path) {
        if self.launcher.is_some() {
            let _not_running = ProxyRequest::Stop.send(proxy_dir).await;
        }
    }
}
