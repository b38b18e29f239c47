//! Each half of the protocol by itself, message by message.

mod admission;
mod adoption;
mod assessments;
mod controller;
mod copies;
mod edges;
mod endpoints;
mod grants;
mod joins;
mod large;
mod late_answers;
mod leader;
mod lives;
mod many;
mod member;
mod members;
mod outcomes;
mod pledges;
mod processes;
mod replicas;
mod scene;
mod sessions;
mod storage_nodes;
mod successors;
mod suspects;
mod switching;
