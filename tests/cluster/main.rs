//! Tests that need several crates. Most start servers, either in virtual time (see
//! `simulated`) or as real processes.
#![allow(missing_docs)]

mod access;
mod advice;
mod bad_input;
mod calls;
mod chaos;
mod copies;
mod discovery;
mod linearizable;
mod logs;
mod many_services;
mod membership;
mod monitoring;
mod namespaces;
mod nodes;
mod operator;
mod ports;
mod protos;
mod scripts;
mod simulated;
mod terminal;
mod watches;
mod web;
