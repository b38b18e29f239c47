//! Each half of the protocol by itself, message by message.

mod adoption;
mod controller;
mod copies;
mod edges;
mod endpoints;
mod grants;
mod holders;
mod leader;
mod lives;
mod many;
mod member;
mod members;
mod pledges;
mod processes;
mod sessions;
mod switching;
