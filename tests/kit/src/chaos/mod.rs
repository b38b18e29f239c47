//! Writers that record their answers, and a schedule of faults.
//!
//! | writer | proves that |
//! |---|---|
//! | [`nodes`] | an acknowledged change exists once, and a refused change does not exist |
//! | [`repeats`] | a repeated request gets the same answer from any server |
//! | [`chains`] | conditional steps follow each other without a gap, a loss or a repetition |
//! | [`epochs`] | each epoch is given once, and epochs only grow |

pub mod chains;
pub mod epochs;
pub mod nodes;
pub mod oracle;
pub mod repeats;
pub mod schedule;
mod shared;
mod work;

pub use shared::{Counts, Shared};
pub use work::{Accounts, Work};
