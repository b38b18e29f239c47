//! What a driver must remember about an instance that has lost writes, or has writes that its
//! primary lacks.

mod recovery;
mod rejoin;

pub use recovery::RestartRecovery;
pub use rejoin::{PendingRejoin, RejoinResult};
