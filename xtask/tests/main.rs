//! Checks of the repository itself: its manifests and its pages. They build no product crate.

mod docs;
mod layering;
