//! Real `tenure` and `redis-server` processes, each machine in its own network namespace. Machines
//! are cut off, killed and stalled, also several at once. Each trial ends by reading back every
//! acknowledged write.
#![allow(clippy::print_stdout, reason = "the tests print their timings")]

mod cuts;
mod durable;
mod losses;
mod stress;
mod traffic;
mod trial;
