//! Real `redis-server` processes under in-process agents and servers, over loopback. The tests make
//! a primary fail, and check what its clients see.

mod deployment;
mod fenced;
mod health;
mod modes;
mod operators;
mod planted;
mod power;
mod proxied;
mod recoveries;
mod restarted;
mod returns;
mod stuck;
mod switching;
mod twice;
