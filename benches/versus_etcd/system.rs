//! One interface for the measured systems: a cluster of processes, a connection to one member, and
//! a stream of changes.

use std::path::Path;

use crate::error::{BenchError, CallError};
use crate::etcd;
use crate::options::{Options, System};
use crate::tenure;
use crate::wire::{connect, value};

impl System {
    /// The name in tables and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::EtcdTls => "etcd-tls",
            Self::TenureTls => "tenure-tls",
            Self::Etcd => "etcd",
            Self::Tenure => "tenure",
            Self::TenureUnary => "tenure-unary",
        }
    }

    pub fn program(self, options: &Options) -> &Path {
        match self {
            Self::Etcd | Self::EtcdTls => &options.etcd,
            Self::Tenure | Self::TenureTls | Self::TenureUnary => &options.tenure,
        }
    }

    /// Version and settings, for the conditions.
    pub fn describe(self, options: &Options) -> Result<String, BenchError> {
        match self {
            Self::EtcdTls => Ok(etcd::describe(options)? + "; mutual TLS, no users or roles"),
            Self::TenureTls => {
                Ok(tenure::describe(options)? + "; mutual TLS, each call checked against its role")
            }
            Self::Etcd => etcd::describe(options),
            Self::Tenure | Self::TenureUnary => tenure::describe(options),
        }
    }
}

/// Three members of one system. Dropping it kills them and removes their data.
#[derive(Debug)]
pub enum Cluster {
    Etcd(etcd::Cluster),
    Tenure(tenure::Cluster),
}

impl Cluster {
    /// Starts three members with empty data directories below `dir` and waits until they serve.
    pub async fn start(system: System, options: &Options, dir: &Path) -> Result<Self, BenchError> {
        let secure = matches!(system, System::EtcdTls | System::TenureTls);
        match system {
            System::Etcd | System::EtcdTls => Ok(Self::Etcd(
                etcd::Cluster::start(options, dir, secure).await?,
            )),
            System::Tenure | System::TenureTls | System::TenureUnary => {
                let mut cluster = tenure::Cluster::start(options, dir, secure).await?;
                cluster.streams = system != System::TenureUnary;
                Ok(Self::Tenure(cluster))
            }
        }
    }

    /// Where clients reach each member.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        match self {
            Self::Etcd(cluster) => cluster.addresses(),
            Self::Tenure(cluster) => cluster.addresses(),
        }
    }

    /// Waits until every member runs, agrees on the leader and has applied what the others have,
    /// and returns the leader's index among the members.
    pub async fn settled(&mut self) -> Result<usize, BenchError> {
        match self {
            Self::Etcd(cluster) => cluster.settled().await,
            Self::Tenure(cluster) => cluster.settled().await,
        }
    }

    /// Kills a member with SIGKILL and returns when it is gone.
    pub fn kill(&mut self, member: usize) -> Result<(), BenchError> {
        match self {
            Self::Etcd(cluster) => cluster.kill(member),
            Self::Tenure(cluster) => cluster.kill(member),
        }
    }

    /// Restarts a killed member on its data.
    pub fn restart(&mut self, member: usize) -> Result<(), BenchError> {
        match self {
            Self::Etcd(cluster) => cluster.restart(member),
            Self::Tenure(cluster) => cluster.restart(member),
        }
    }

    /// Opens a new connection to a member.
    pub async fn connect(&self, address: &str) -> Result<Connection, BenchError> {
        let tls = match self {
            Self::Etcd(cluster) => &cluster.tls,
            Self::Tenure(cluster) => &cluster.tls,
        };
        let channel = connect(address, tls.clone()).await?;
        Ok(match self {
            Self::Etcd(_cluster) => Connection::Etcd(etcd::Connection::new(channel)),
            Self::Tenure(cluster) => {
                Connection::Tenure(tenure::Connection::new(channel, cluster.streams))
            }
        })
    }

    /// Stops all members.
    pub async fn stop(self) -> Result<(), BenchError> {
        match self {
            Self::Etcd(cluster) => cluster.stop().await,
            Self::Tenure(cluster) => cluster.stop().await,
        }
    }
}

/// One connection to one member. Clones share it.
#[derive(Clone, Debug)]
pub enum Connection {
    Etcd(etcd::Connection),
    Tenure(tenure::Connection),
}

impl Connection {
    /// One durable write, acknowledged by a majority. Not retried.
    pub async fn write(&mut self, key: &str, number: u64) -> Result<(), CallError> {
        match self {
            Self::Etcd(connection) => connection.write(key, value(number)).await,
            Self::Tenure(connection) => connection.write(key, value(number)).await,
        }
    }

    /// One linearizable read of a key that was written before. Not retried.
    pub async fn read(&mut self, key: &str) -> Result<(), CallError> {
        match self {
            Self::Etcd(connection) => connection.read(key).await,
            Self::Tenure(connection) => connection.read(key).await,
        }
    }

    /// The changes of a key from now on; returns once the member has confirmed the watch.
    pub async fn watch(&mut self, key: &str) -> Result<Changes, CallError> {
        match self {
            Self::Etcd(connection) => connection.watch(key).await.map(Changes::Etcd),
            Self::Tenure(connection) => connection.watch(key).await.map(Changes::Tenure),
        }
    }
}

/// The changes of one key.
#[derive(Debug)]
pub enum Changes {
    Etcd(etcd::Changes),
    Tenure(tenure::Changes),
}

impl Changes {
    /// The number of the newest value in the next message.
    pub async fn next(&mut self) -> Result<u64, CallError> {
        match self {
            Self::Etcd(changes) => changes.next().await,
            Self::Tenure(changes) => changes.next().await,
        }
    }
}
