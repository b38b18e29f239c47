//! The values from which everything else is made: ids, names, text, time and positions.

pub mod buckets;
mod counting;
mod digest;
mod era;
pub mod grammar;
mod id;
pub mod limits;
mod name;
pub(crate) mod position;
mod reason;
pub(crate) mod stored;
mod text;
mod time;
mod violation;

pub use digest::Digest;
pub use id::{
    ClientId, DataId, Epoch, Era, InEra, Incarnation, LogIndex, Loss, Member, NodeId, Revision,
    ServerId,
};
pub use name::{HookName, NameError, NodeName, ServiceName, UserName, Zone};
pub use position::{Ancestor, Comparison, HistoryId, Position};
pub use reason::{Unknown, Worded, worded};
pub use text::{Attributes, Endpoint, Note, TextError};
pub use time::{Millis, Moment, Period, PeriodError, Timestamp};
pub use violation::Violation;

pub(crate) use counting::count;
