//! Watchers for tests. They check each message, and fold it into a picture of the cluster.

pub mod content;
pub mod picture;
pub mod raw;
pub mod writers;
