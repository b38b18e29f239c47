//! The programs whose power is cut, and the checks of their directories afterwards.

pub mod files;
pub mod log;
pub mod store;
