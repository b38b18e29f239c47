//! A client session that stays open and may block others.

use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use testkit::mariadb::config::Login;
use testkit::mariadb::link;
use tokio::sync::Mutex;

const BOUND: Duration = Duration::from_secs(30);

/// Open until it is dropped.
pub struct Session {
    conn: Mutex<Conn>,
}

impl Session {
    pub async fn open(address: SocketAddr, login: Login) -> Session {
        let conn = link::connect_within(BOUND, address, login)
            .await
            .expect("connects");
        Session {
            conn: Mutex::new(conn),
        }
    }

    async fn run(&self, statement: &str) -> mysql_async::Result<()> {
        let mut conn = self.conn.lock().await;
        link::within(BOUND, conn.query_drop(statement)).await
    }

    pub async fn tell(&self, statement: &str) {
        let message = self.run(statement).await;
        message.unwrap_or_else(|error| panic!("{statement}: {error}"));
    }

    /// Runs a statement that must fail, and returns the error.
    pub async fn refused(&self, statement: &str) -> String {
        let message = self.run(statement).await;
        message.expect_err("it fails").to_string()
    }
}
