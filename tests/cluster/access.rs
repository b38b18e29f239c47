//! Secure clusters: authentication, authorization, and the reach of stolen keys.
#![allow(clippy::print_stdout, reason = "figures are read in the tests' output")]

mod crowds;
mod disasters;
mod identities;
mod jobs;
mod joining;
mod machines;
mod operations;
mod pages;
mod pledges;
mod raw;
mod relay;
mod released;
mod restores;
mod root;
mod servers;
mod serving;
mod shown;
mod slips;
mod streams;
mod table;
mod thieves;
mod up;
mod upgrade;
mod years;
