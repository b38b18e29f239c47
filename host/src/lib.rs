//! What Tenure's processes need from the machine that they run on: files that survive a crash, file
//! locks, files that hold a secret, and the programs of an operator. Nothing here knows about
//! clusters or the network.

pub mod address;
pub mod disk_probe;
pub mod durable;
pub mod file_lock;
#[cfg(feature = "frame")]
pub mod frame;
pub mod pinned;
#[cfg(feature = "program")]
pub mod program;
pub mod secret;
pub mod space;
