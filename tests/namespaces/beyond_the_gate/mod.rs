//! Trials that `cargo xtask trials` runs, and the gate does not.
//!
//! The gate has each of these faults in the model world (`core/tests/failover`). It also has a cut, a one-way cut and
//! a kill of real processes. The stress test would disturb every test beside it.

mod cuts;
mod losses;
mod stress;
