//! The client library of Tenure: find the primary or the peers of a service, watch for changes, and make
//! changes.
//!
//! ```no_run
//! use tenure_client::{Client, Options, core::ServiceName};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(["127.0.0.1:7410".to_owned()], Options::default()).await?;
//!
//! // Which instance is primary now, and in which epoch?
//! let redis = ServiceName::new("redis-server")?;
//! let mut primary = client.follow(redis).await?;
//! loop {
//!     match primary.current() {
//!         Some(now) => println!("write to {} with epoch {}", now.endpoint, now.epoch),
//!         None => println!("no primary takes writes: hold them back"),
//!     }
//!     primary.changed().await?;
//! }
//! # }
//! ```
//!
//! A [`Client`] is cheap to clone, and all clones share their connections. It learns the addresses of all
//! servers from the cluster, finds the leader, and retries within a deadline:
//!
//! * [`Client::discovery`] reads. Any server may answer. Reads are linearizable unless you choose another
//!   [`Consistency`].
//! * [`Client::watch`] delivers a snapshot and then every change, without gaps, even after a reconnect.
//!   Most programs need only [`Client::follow`], which reports the confirmed primary of one service.
//!   [`Client::balance`] spreads requests over the peers of a service without a primary.
//! * [`Client::admin`] makes changes. Each change takes effect once, even if the client has to resend it. If
//!   the outcome is unknown, [`Error::may_have_happened`] returns true.
//! * [`Client::ops`] answers an operator's questions, as `tenure` and the HTTP API show them ([`ops`]).
//! * [`Client::copies`] finds the copies of a service's items, reports writes, and shows the progress of the
//!   repair ([`copies`]).
//!
//! A process that stores such copies joins as a [`Holder`]. The cluster orders it to fetch, drop and verify
//! copies.
//!
//! Three more parts are for agents. [`member`] joins a node and registers its instances. [`Sessions`] are the
//! permanent connections of a member. [`pledge`] carries the requests between agents.
//!
//! In a secure cluster a client needs a [`Login`] in its [`Options`]. [`access`] creates and revokes logins.
//!
//! All records and terms come from [`core`], the crate `tenure-core`.

pub mod access;
mod admin;
mod backoff;
mod balance;
mod call;
mod classify;
mod client;
pub mod copies;
mod discovery;
mod error;
mod follow;
mod holder;
mod login;
pub mod member;
pub mod ops;
mod options;
pub mod pledge;
mod requests;
mod rpc;
mod servers;
mod session;
mod shared;
mod watch;

pub use admin::{
    Admin, ClusterStatus, FailoverOptions, MovedPrimary, PrimaryStatus, RaftRole, RaftStatus,
    ServerDigest, ServerState, Target,
};
pub use balance::{Balance, BalanceOptions, Picked};
pub use client::Client;
pub use copies::Copies;
pub use discovery::{Consistency, Discovery, Header, Listed, Resolved};
pub use error::{Error, Held, Refusal, ServerAddress};
pub use follow::{Primacy, Primary, PrimaryWatcher};
pub use holder::{Holder, HolderError, HolderOptions, Order, OrderBook};
pub use login::Login;
pub use options::Options;
pub use session::{SessionState, SessionStates, Sessions};
pub use tenure_core as core;
pub use watch::{Mirror, Watch, WatchEvent};

/// Locks a mutex, also after a panic of a thread that held it. Release builds abort on a panic.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Compiles the example in the documentation.
#[cfg(doctest)]
#[doc = include_str!("../../docs/clients.md")]
struct ClientsPage;
