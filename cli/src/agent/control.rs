//! How `tenure adopt` and `tenure service leave` reach the running agent of their machine.

use crate::{daemon, exit::CommandError};
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tenure_agent::control::{self, Caller, ControlSocket};
use tenure_agent::{Error, Handle};
use tenure_core::values::ServiceName;

const SOCKET: &str = "agent.sock";
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// A request to the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// As SIGHUP.
    Reload,
    /// Stops managing a service until the caller closes its connection, and then reloads. So the
    /// agent takes the service back by itself if `tenure service leave` fails or is killed.
    LetGo(ServiceName),
}

impl Request {
    /// Returns the open connection, or None if no agent runs.
    pub async fn send(&self, state_dir: &Path) -> Result<Option<Caller>, CommandError> {
        let failed = |why: String| {
            CommandError::local(format!(
                "the running agent has not taken the change ({why}). See its log"
            ))
        };
        match control::call::<Result<(), String>>(&state_dir.join(SOCKET), self, ANSWER_WITHIN)
            .await
        {
            Ok((answer, agent)) => answer.map(|()| Some(agent)).map_err(failed),
            Err(why) if control::is_absent(&why) => Ok(None),
            Err(why) => Err(failed(why.to_string())),
        }
    }
}

pub(super) struct Control {
    socket: ControlSocket<Request>,
    file: PathBuf,
    let_go: Option<(ServiceName, Caller)>,
}

impl Control {
    pub(super) fn open(state_dir: &Path, file: &Path) -> Result<Self, Error> {
        let path = state_dir.join(SOCKET);
        let socket = ControlSocket::bind(&path).map_err(|why| Error::control(&path, &why))?;
        Ok(Self {
            socket,
            file: file.to_owned(),
            let_go: None,
        })
    }

    /// Waits for a request. None if the agent must reload without one.
    pub(super) async fn next(&mut self) -> Option<(Request, Caller)> {
        let Some((_, caller)) = &mut self.let_go else {
            return Some(self.socket.next().await);
        };
        caller.closed().await;
        self.let_go = None;
        None
    }

    pub(super) async fn carry_out(
        &mut self,
        request: Option<(Request, Caller)>,
        handle: &mut Handle,
    ) {
        if let Some((Request::LetGo(service), mut caller)) = request {
            caller
                .answer(&handle.let_go(&service).await.map_err(|why| why.to_string()))
                .await;
            self.let_go = Some((service, caller));
            return;
        }
        let changes = match super::load(&self.file) {
            Ok(mut config) => {
                if let Some((service, _)) = &self.let_go {
                    config = config.without(service);
                }
                handle.reload(config).await.map_err(|why| why.to_string())
            }
            Err(why) => Err(why.to_string()),
        };
        if let Some((_, mut caller)) = request {
            caller.answer(&changes.as_ref().map(drop)).await;
        }
        daemon::reloaded(changes);
    }
}
