//! Plans: decisions as data, made by pure functions of the state.

pub(crate) mod balance;
pub(crate) mod failover;
pub(crate) mod first;
pub(crate) mod members;
