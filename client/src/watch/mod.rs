//! Watches: a stream of changes that stays gapless when the client reconnects to another server.

mod connect;
mod event;
mod mirror;
mod pair;
mod slot;
mod stream;

pub use event::WatchEvent;
pub use mirror::Mirror;
pub(crate) use pair::{Pair, Records};
pub use stream::Watch;
