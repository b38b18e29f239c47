//! Every interface gives the same answer to "who serves this?".

mod agreement;
mod balancers;
mod consul;
mod fleet;
mod http;
mod interfaces;
mod way_in;
