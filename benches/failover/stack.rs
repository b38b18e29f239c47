//! A system under measurement: one primary, two replicas, and the software that fails them over.

use std::net::SocketAddr;

use tenure_core::records::Receipt;
use testkit::Error;
use testkit::failover::follower::Follower;
use testkit::process::Process;
use testkit::wait::Wait;

use crate::stores::Measured;

/// The wait for a system to settle.
pub const SETTLE: Wait = Wait::seconds(90).every_ms(20);

/// A store under Tenure or under a competing system. Dropping it kills all its processes.
pub trait Stack: Sized {
    type Store: Measured;
    /// The prefix of all keys. It keeps the keys of a cluster in one slot.
    const KEY_PREFIX: &str = "";

    /// A node's store.
    fn store(&mut self, node: usize) -> &mut Self::Store;

    /// The addresses at which the system answers the Sentinel protocol.
    fn sentinels(&self) -> &[SocketAddr] {
        &[]
    }

    /// A node's agent, if the system has agents.
    fn agent(&self, _node: usize) -> Option<&Process> {
        None
    }

    /// The process that the fault `server-loss` kills: the leader, if the system has one.
    async fn server(&mut self) -> Result<&mut Process, Error>;

    /// The term of the servers, if the system has one.
    async fn term(&self) -> Option<u64> {
        None
    }
    /// Follows the primary as a client of this system does.
    async fn follow(&self) -> Result<Follower, Error>;

    /// Waits until the system is ready for another fault. Returns the primary's node.
    async fn settled(&mut self) -> Result<usize, Error>;

    /// Restarts a node's killed store, as an operator would.
    fn readmit(&mut self, node: usize, primary: SocketAddr) -> Result<(), Error>;

    /// Called right after the primary on node `old` was struck. A real system notices that itself.
    async fn react(&self, _old: usize) -> Result<(), Error> {
        Ok(())
    }

    /// Asks for a switchover, as an operator would.
    async fn switchover(&self) -> Result<(), Error>;

    /// The receipt of the latest change of primary, if the system keeps receipts.
    async fn receipt(&self) -> Result<Option<Receipt>, Error> {
        Ok(None)
    }

    /// Stops all processes.
    async fn stop(self) -> Result<(), Error>;
}
