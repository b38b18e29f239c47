//! The replicated state, the commands that change it, and the events that tell of each change.
//!
//! Start at [`State`]: [`State::apply`] is the only way to change it.

pub(crate) mod apply;
mod authorization;
mod change;
mod command;
mod departure;
mod event;
mod filter;
mod hosts;
pub mod invariants;
mod key;
mod outcome;
mod record;
mod reject;
mod replicated;
mod requests;
mod routing;
pub mod topology;
mod watch;

pub use apply::{Restore, RestoredIdentities};
pub use authorization::Ask;
pub use command::{Command, Envelope};
pub use event::{Applied, Event};
pub use filter::{Filter, RecordKind};
pub use key::Key;
pub use outcome::{Created, Done, Outcome};
pub use record::Record;
pub use reject::{Detail, Reject, RejectCode, RejectValues};
pub use replicated::State;
pub use requests::{ClientRecord, RequestId};
pub use routing::{Routing, RoutingRecords, Usage};
pub use watch::{Compacted, EventBatch, Ring};
