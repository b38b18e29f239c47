//! What a driver must remember about an instance that has writes that its primary lacks.

mod rejoin;

pub use rejoin::{PendingRejoin, RejoinResult};
