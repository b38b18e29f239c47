//! The testkit: starts servers, agents and stores for tests and benches, and checks what clients
//! saw.
//!
//! | harness | runs |
//! |---|---|
//! | [`cluster::Cluster`] | servers as real or [simulated](simulator) processes; it also starts agents and commands, and hands out their credentials files |
//! | [`deployment::processes::Deployment`] | a cluster, and three nodes with an agent and a store each, on loopback or in namespaces |
//! | [`deployment::storage_nodes::Deployment`] | a cluster, and storage nodes for files and repositories |
//! | [`cluster::in_process::Servers`] | servers inside the test's process; `tests/databases/stores/deployment.rs` adds agents and stores |
//!
//! All four take [`cluster::Options`], so they are secure and have relaxed timing unless a test
//! asks otherwise. [`deployment::example`] fills a deployment with the records of
//! `docs/examples/topology.toml`. [`redis`], [`mariadb`] and [`postgres`] start one store,
//! [`failover::writers`] write during a failover, and [`tools`] finds outside programs.

pub mod chaos;
pub mod cluster;
mod error;
pub mod failover;
pub mod faulty_proxy;
pub mod flood;
pub mod http;
pub mod launcher;
pub mod linearizability;
pub mod mariadb;
pub mod oracle;
pub mod postgres;
pub mod power_loss;
pub mod process;
pub mod redis;

pub mod deployment;
pub mod seeded;
pub mod shapes;
pub mod simulator;
pub mod small_disk;
pub mod store;
pub mod tools;
pub mod wait;
pub mod warnings;
pub mod watches;

pub use error::Error;
pub use tenure_free_ports as ports;
