//! Deliveries: each hook's cursor in the history. A new leader resumes from there.

use crate::values::{HookName, Revision};
use minicbor::{Decode, Encode};

/// One hook's cursor in the history. The later entries are the hook's queue.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[rustfmt::skip]
pub struct Delivery {
    /// The name of the hook that the cursor belongs to.
    #[n(0)] pub hook: HookName,
    /// The hook has delivered or skipped every entry up to this revision.
    #[n(1)] pub upto: Revision,
    /// How many entries left the history before the hook reached them.
    #[n(2)] pub dropped: u64,
}
