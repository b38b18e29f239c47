//! Checks of the repository itself: its manifests, its pages and its words. They build no product
//! crate.

mod comments;
mod docs;
mod drivers;
mod layering;
mod messages;
mod product;
mod workflows;
