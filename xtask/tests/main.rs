//! Checks of the repository itself: its manifests, its pages and its words. They build no product
//! crate.

mod docs;
mod layering;
mod messages;
mod names;
mod product;
