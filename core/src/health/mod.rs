//! What Tenure tells of a cluster, and the words for it. Nothing here decides or changes anything.
//!
//! A [`Finding`] says what is wrong. The state shows some by itself (`finding`), and only the
//! leader knows the others (`leader`). [`wording`] has the sentence of each reason, and `runbook`
//! its code and page.

pub mod adoption;
mod finding;
mod leader;
mod recovery_needs;
mod runbook;
pub mod stopping;
pub mod story;
pub mod summary;
pub mod way_in;
pub mod wording;
pub mod zones;

pub use finding::{DiskUsage, Finding, LogState, Problem, Severity};
pub use leader::{Explanation, Forecast, ServiceForecast, ServiceHealth};
pub use recovery_needs::RecoveryNeeds;
pub use runbook::RunbookCode;
