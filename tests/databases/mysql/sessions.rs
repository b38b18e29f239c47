//! A client session that stays open and may block others.

use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use testkit::mariadb::config::{AGENT, Login, OPERATOR};
use testkit::mariadb::link;
use tokio::sync::Mutex;

use super::deployment::{Deployment, eventually};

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

    /// Keeps a replica from applying the writes that it receives. Call [`allow_stalls`] first.
    ///
    /// The replica may be a former primary, whose agent disconnects the applications a second time
    /// after 35 s. That would release the lock, so the session uses the agent's account, which is
    /// spared.
    pub async fn stall_applier(replica: SocketAddr) -> Session {
        eventually("the replica has applied the grant", async || {
            let session = Session::open(replica, AGENT).await;
            match session.run("LOCK TABLES app.writes READ").await {
                Ok(()) => Some(session),
                Err(error) if error.to_string().contains("denied") => None,
                Err(error) => panic!("could not lock the table: {error}"),
            }
        })
        .await
    }

    /// Waits until the server has closed the session.
    pub async fn closed(&self) {
        let error = eventually("the session is closed", async || {
            self.run("DO 0").await.err()
        })
        .await;
        assert!(link::is_ended(&error), "not a disconnection: {error}");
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

/// Grants the privileges that [`Session::stall_applier`] needs.
pub async fn allow_stalls(deployment: &mut Deployment) {
    let (primary, _) = deployment.primary().await;
    let grant = format!("GRANT SELECT, LOCK TABLES ON app.* TO '{}'@'%'", AGENT.name);
    let granted = link::tell(deployment.address(primary), OPERATOR, &[&grant]).await;
    granted.expect("granted");
}
