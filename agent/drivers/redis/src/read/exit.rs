//! Watches Redis through a connection on which the agent never sends a command.

use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::{Canary, ExitSign};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::connection::Connector;

impl Canary for Connector {
    type Connection = TcpStream;

    async fn connect(&self) -> Result<TcpStream, ConnectionError> {
        self.tcp().await
    }

    async fn ended(conn: &mut TcpStream) {
        let mut said = [0; 512];
        // Redis may send an error here, for example that it has too many clients. Such an error
        // does not mean an exit.
        while matches!(conn.read(&mut said).await, Ok(1..)) {}
    }

    /// Only Redis's main process runs commands. The children that it forks save data, and answer no
    /// client. Redis closes its port only when it exits, after the last command has run. So either
    /// sign is a proof.
    async fn proves_exit(&self, sign: ExitSign) -> bool {
        match sign {
            ExitSign::PortRefuses | ExitSign::ProcessGone => true,
        }
    }
}
