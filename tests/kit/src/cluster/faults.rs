//! Starts, kills and freezes servers.

use super::{Cluster, ClusterError, Doing, SETTLE_BOUND, until};
use crate::process::{Process, ProcessError};

impl Cluster {
    /// Starts a server, or restarts it on its data.
    ///
    /// # Errors
    /// The program cannot be run, or the previous process exited by itself.
    pub fn launch(&mut self, at: usize) -> Result<(), ClusterError> {
        let server = &mut self.servers[at];
        server.process.check()?;
        server.process.start()?;
        server.is_frozen = false;
        Ok(())
    }

    /// Kills a server with SIGKILL.
    ///
    /// # Errors
    /// The server had already exited by itself.
    pub fn kill(&mut self, at: usize) -> Result<(), ClusterError> {
        let server = &mut self.servers[at];
        Ok(server.process.kill()?)
    }

    /// Freezes a server with SIGSTOP. Its sockets stay open.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn freeze(&mut self, at: usize) -> Result<(), ClusterError> {
        let server = &mut self.servers[at];
        server.process.check()?;
        server.process.freeze()?;
        server.is_frozen = true;
        Ok(())
    }

    /// Resumes a frozen server.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn thaw(&mut self, at: usize) -> Result<(), ClusterError> {
        let server = &mut self.servers[at];
        server.process.thaw()?;
        server.is_frozen = false;
        Ok(())
    }

    /// Asks a server to stop (SIGTERM), without waiting.
    ///
    /// # Errors
    /// The system refused the signal.
    pub fn terminate(&mut self, at: usize) -> Result<(), ClusterError> {
        Ok(self.servers[at].process.terminate()?)
    }

    /// Waits until a server exits. Returns its exit code, or None if a signal ended it.
    ///
    /// # Errors
    /// [`ClusterError::TooLate`] when the server keeps running.
    pub async fn wait_for_end(&mut self, at: usize) -> Result<Option<i32>, ClusterError> {
        let server = &mut self.servers[at];
        let what = format!("the end of server {}", server.listed.id);
        let code = until(what, SETTLE_BOUND, async || match server.process.check() {
            Err(ProcessError::Ended { status, .. }) => Ok(status.code()),
            Err(error) => Err(error.to_string()),
            Ok(()) => Err("it runs".to_owned()),
        })
        .await?;
        Ok(code)
    }

    /// Stops a server that was removed from the cluster, if it still runs.
    ///
    /// # Errors
    /// The system refused to kill the server.
    pub fn discard(&mut self, at: usize) -> Result<(), ClusterError> {
        let server = &mut self.servers[at];
        match server.process.check() {
            Ok(()) => Ok(server.process.kill()?),
            Err(ProcessError::Ended { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes the data directory of a server that is down.
    ///
    /// # Errors
    /// The directory cannot be removed.
    pub fn wipe(&mut self, at: usize) -> Result<(), ClusterError> {
        let data = self.servers[at].data();
        std::fs::remove_dir_all(data).map_err(ClusterError::file("remove", data))
    }

    /// The process of a server, for a caller that treats it like any other process.
    pub fn process(&mut self, at: usize) -> &mut Process {
        &mut self.servers[at].process
    }

    /// The processes of all servers.
    pub fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        self.servers.iter_mut().map(|server| &mut server.process)
    }

    /// Checks that no server exited by itself.
    ///
    /// # Errors
    /// A server exited. The error has the end of the first such server's log.
    pub fn check(&mut self) -> Result<(), ClusterError> {
        for server in &mut self.servers {
            server.process.check()?;
        }
        Ok(())
    }

    /// The indexes of the running servers.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        let places = 0..self.servers.len();
        places
            .filter(|at| self.servers[*at].doing() == Doing::Running)
            .collect()
    }
}
