//! The programs whose power is cut, and the checks of their folders afterwards.

pub mod files;
pub mod log;
pub mod store;
