//! The log load: votes, batched appends, truncations and purges, and the checks after a power cut.

pub mod contents;
pub mod lying;
pub mod plan;
pub mod run;
pub mod store;
pub mod subject;
