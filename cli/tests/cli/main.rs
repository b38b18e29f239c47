//! The exit codes and the errors of `tenure`, without a cluster.

mod embedded;
mod exit_codes;
mod launch;
