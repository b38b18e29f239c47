//! The store load: log, checkpoints and snapshots from another server, and the checks after a power
//! cut.

pub mod plan;
pub mod run;
pub mod subject;
