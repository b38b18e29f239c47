//! Watches: a stream of changes that stays gapless when the client reconnects to another server.

mod connect;
mod event;
mod freshness;
mod mirror;
mod pair;
mod service;
mod slot;
mod stream;

pub use event::WatchEvent;
pub(crate) use freshness::Freshness;
pub use mirror::Mirror;
pub(crate) use pair::{Pair, Records};
pub(crate) use service::watch_service;
pub use stream::Watch;
