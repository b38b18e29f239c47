//! Secure clusters of real processes: who gets in, who may do what, and what a thief gets.
#![allow(clippy::print_stdout, reason = "figures are read in the tests' output")]

mod joining;
mod machines;
mod pages;
mod raw;
mod serving;
mod streams;
mod table;
mod thieves;
mod world;
mod years;
