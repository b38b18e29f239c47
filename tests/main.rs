//! Tests that need several crates. Most start servers, either in virtual time (see
//! `simulated.rs`) or as real processes.
#![allow(missing_docs)]

mod access;
mod advice;
mod agents;
mod aimed;
mod bad_input;
mod breakages;
mod calls;
mod chaos;
mod copies;
mod linearizable;
mod logs;
mod many_services;
mod membership;
mod monitoring;
mod mysql;
mod namespaces;
mod nodes;
mod operator;
mod ports;
mod postgres;
mod protos;
mod redis;
mod scripts;
mod simulated;
mod stores;
mod terminal;
mod watches;
mod web;
