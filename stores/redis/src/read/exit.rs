//! Watches Redis through a connection on which the agent never sends a command.

use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::connection::Connector;
use tenure_agent::driver::store::{Canary, StoreError};

impl Canary for Connector {
    type Connection = TcpStream;

    async fn connect(&self) -> Result<TcpStream, StoreError> {
        self.tcp().await
    }

    async fn ended(conn: &mut TcpStream) {
        let mut said = [0; 512];
        // Redis may send an error here, for example that it has too many clients. Such an error does not mean an exit.
        while matches!(conn.read(&mut said).await, Ok(1..)) {}
    }
}
