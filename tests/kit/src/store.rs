//! The interface between a deployment and its stores.

use std::net::SocketAddr;

use crate::Error;
use crate::process::ProcessError;
use crate::wait::Wait;

/// One instance of a replicated store, as a child process. Dropping it kills the process.
#[expect(async_fn_in_trait, reason = "no caller spawns these futures")]
pub trait Store {
    /// The name of the store's service.
    const SERVICE: &str;
    /// Whether the agent may restart the process. If so, an exit is not an error.
    const RESTARTED_BY_AGENT: bool;

    /// The address for clients and replicas.
    fn address(&self) -> SocketAddr;

    /// The `[[services]]` table that makes an agent manage this instance.
    fn agent_config(&self, service: &str) -> String;

    /// Starts the process, unless it runs.
    fn start(&mut self) -> Result<(), ProcessError>;

    /// Sends SIGKILL and waits for the exit.
    fn kill(&mut self) -> Result<(), ProcessError>;

    /// Sends SIGSTOP.
    fn freeze(&self) -> Result<(), ProcessError>;

    /// Sends SIGCONT.
    fn thaw(&self) -> Result<(), ProcessError>;

    /// Fails if the process exited unexpectedly.
    fn check(&mut self) -> Result<(), ProcessError>;

    /// Whether the instance answers a query.
    async fn is_up(&self) -> bool;

    /// Asks the instance whether replication from `primary` runs. The error says what is missing.
    async fn replicates(&self, primary: SocketAddr) -> Result<(), String>;

    /// Waits until the instance answers. Fails at once if the process exits.
    async fn wait_until_up(&mut self, wait: Wait) -> Result<(), Error> {
        let what = format!("an answer from {}", self.address());
        let up = wait.until(what, async || match self.check() {
            Ok(()) if !self.is_up().await => Err("the process runs".to_owned()),
            checked => Ok(checked),
        });
        Ok(up.await??)
    }
}
