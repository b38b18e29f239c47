//! Real PostgreSQL servers under this build's agents and servers. Each test injects a fault, checks
//! the decision, and checks that no commit is lost.

mod archive;
mod clients;
mod deployment;
mod fences;
mod forecasts;
mod forks;
mod guard;
mod layouts;
mod left_behind;
mod members;
mod modes;
mod operators;
mod patroni;
mod reports;
mod restarts;
mod returns;
pub mod sessions;
mod slots;
mod starts;
mod subscriptions;
mod transactions;
