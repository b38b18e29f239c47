//! Tools to cause and observe a failover: networks that can be cut, and writers that record every
//! answer.

mod delay;
pub mod follower;
pub mod moment;
pub mod network;
pub mod relay;
pub mod trace;
pub mod writer;
pub mod writers;
