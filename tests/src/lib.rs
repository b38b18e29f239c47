//! The testkit: starts servers, agents and stores for tests and benches, and checks what clients saw.
//!
//! | to start | use |
//! |---|---|
//! | servers inside the test's process | [`site::in_process`]; `tests/stores` adds agents and stores |
//! | servers and agents as processes, on loopback or in network namespaces | [`site::processes`] |
//! | the same with TLS and identities | `secure` of [`site::launcher::Launcher`], and [`site::secure`] |
//! | the eleven nodes of the example, most of them only records | [`site::example`] |
//! | servers alone, for tests of consensus | [`cluster`] |
//! | one store | [`redis::Redis`], [`mariadb::server::Mariadb`] |
//! | clients that write during a failover | [`failover::writers`] |
//! | an outside program, such as a client in Python | [`tools`] |

pub mod chaos;
pub mod cluster;
mod error;
pub mod failover;
pub mod faulty_proxy;
pub mod flood;
pub mod linearizability;
pub mod mariadb;
pub mod oracle;
pub mod power_loss;
pub mod process;
pub mod redis;

pub mod seeded;
pub mod site;
pub mod small_disk;
pub mod store;
pub mod tools;
pub mod wait;
pub mod watches;

pub use error::Error;
pub use tenure_free_ports as ports;
