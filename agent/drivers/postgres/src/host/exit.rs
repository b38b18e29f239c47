//! Proves that every process of a server is gone, without any right over them.
//!
//! The postmaster's exit proves nothing, because a backend that is busy does not notice it and may
//! still commit. But each process is attached to one System V segment, and anybody may read how
//! many are. PostgreSQL asks the same question before it starts.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use procfs::{Current as _, SharedMemorySegments, Shm};
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::{Canary, ExitSign, pid};
use tokio::time::{Instant, sleep};

use super::PROGRAMS;
use crate::connection::{Connection, Connector, Session};
use crate::facts::Postmaster;
use crate::facts::snapshot::Server;

/// How long idle processes take to notice that their postmaster is gone. The agent ends the others.
const FOLLOW_WITHIN: Duration = Duration::from_millis(40);

fn segments() -> Option<Vec<Shm>> {
    SharedMemorySegments::current().ok().map(|all| all.0)
}

/// The postmaster of a server that has answered. None unless this process sees it, and its segment.
pub(crate) fn find_postmaster(server: &Server) -> Option<Postmaster> {
    let mut lines = server.pid_file.lines();
    let pid = lines.next()?.trim().parse().ok()?;
    let id: u64 = lines.nth(5)?.split_whitespace().nth(1)?.parse().ok()?;
    let is_its_own = |segment: &Shm| segment.shmid == id && segment.cpid == pid;
    let segment = segments()?.into_iter().find(is_its_own)?;
    Some(Postmaster {
        pid,
        name: pid::name(pid)?,
        // The server has named this process, and must not make the agent act as root.
        user: pid::user_of(pid, |program| PROGRAMS.contains(&program)).filter(|user| *user != 0)?,
        segment_key: segment.key,
        segment: id,
    })
}

#[derive(Debug, Default)]
struct Watched {
    postmaster: Option<Postmaster>,
    is_exit_planned: bool,
}

/// What the driver and its watch for the exit share.
#[derive(Debug, Clone)]
pub(crate) struct ExitProof {
    connector: Connector,
    watched: Arc<Mutex<Watched>>,
}

impl ExitProof {
    pub(crate) fn new(connector: Connector) -> Self {
        Self {
            connector,
            watched: Arc::default(),
        }
    }

    /// Names the postmaster that has answered last. A planned exit is not reported.
    pub(crate) fn watch(&self, postmaster: Option<&Postmaster>, is_exit_planned: bool) {
        let mut watched = self.watched.lock();
        if watched.postmaster.as_ref() != postmaster {
            watched.postmaster = postmaster.cloned();
        }
        watched.is_exit_planned = is_exit_planned;
    }

    pub(crate) fn has_postmaster(&self) -> bool {
        let watched = self.watched.lock();
        let postmaster = watched.postmaster.as_ref();
        postmaster
            .is_some_and(|postmaster| pid::name(postmaster.pid).as_ref() == Some(&postmaster.name))
    }

    /// Whether the postmaster is gone, and has left no process behind. A server that the agent has
    /// never reached has had no role, so its closed port is enough.
    pub(crate) fn is_gone(&self) -> bool {
        let Some(known) = self.watched.lock().postmaster.clone() else {
            return true;
        };
        // The key comes from the data directory, so it also finds the orphans of a later
        // postmaster.
        let is_orphaned = |segment: &Shm| {
            let is_its_own = segment.shmid == known.segment && segment.cpid == known.pid;
            let is_later = segment.key == known.segment_key && pid::name(segment.cpid).is_none();
            segment.nattch > 0 && (is_its_own || is_later)
        };
        !self.has_postmaster() && segments().is_some_and(|all| !all.iter().any(is_orphaned))
    }

    /// As [`Self::is_gone`], after a short wait for the processes of a postmaster that has exited.
    pub(crate) async fn is_gone_soon(&self) -> bool {
        let until = Instant::now() + FOLLOW_WITHIN;
        while !self.is_gone() {
            if Instant::now() >= until {
                return false;
            }
            sleep(Duration::from_millis(1)).await;
        }
        true
    }
}

impl Canary for ExitProof {
    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, ConnectionError> {
        Ok(self.connector.open(Session::Other).await?)
    }

    async fn ended(conn: &mut Connection) {
        conn.ended().await;
    }

    async fn proves_exit(&self, _: ExitSign) -> bool {
        let is_planned = || self.watched.lock().is_exit_planned;
        !is_planned() && self.is_gone_soon().await && !is_planned()
    }
}
