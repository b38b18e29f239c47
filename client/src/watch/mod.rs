//! Watches: a stream of changes that stays gapless when the client reconnects to another server.

mod connect;
mod event;
mod pair;
mod slot;
mod stream;

pub use event::WatchEvent;
pub(crate) use pair::{Cache, Pair};
pub use stream::Watch;
