//! The outcome of a command.

use crate::copies::{Accepted, CopiesRefusal};
use crate::state::Reject;
use crate::values::{ClientId, Epoch, NodeId, Revision};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Something that a command created, with its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "lowercase")]
#[rustfmt::skip]
pub enum Created {
    /// A node.
    #[n(0)] Node(#[n(0)] NodeId),
    /// A registration of a client.
    #[n(1)] Client(#[n(0)] ClientId),
    /// A change of primary, by its epoch.
    #[n(2)] Epoch(#[n(0)] Epoch),
}

/// A command that was carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Done {
    /// The state's revision after the command. The same as before if the command changed nothing.
    #[n(0)] pub revision: Revision,
    /// The id of what the command created, if anything.
    #[n(1)] pub created: Option<Created>,
}

/// The outcome of a committed command. It is the same on every server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[must_use]
#[rustfmt::skip]
pub enum Outcome {
    /// The command was carried out.
    #[n(0)] Done(#[n(0)] Done),
    /// A batch of items was handled. This outcome is never kept for a client.
    #[serde(skip)]
    #[n(1)] Answered {
        /// The state's revision after the batch.
        #[n(0)] revision: Revision,
        /// The answer for each item, in order.
        #[cbor(skip)] answers: Vec<Result<Accepted, CopiesRefusal>>,
    },
    /// The command changed nothing, for this reason.
    #[n(2)] Rejected(#[n(0)] Reject),
}

impl Outcome {
    /// The size of the outcome's text, in bytes.
    pub(crate) fn text_bytes(&self) -> usize {
        match self {
            Self::Done(_) | Self::Answered { .. } => 0,
            Self::Rejected(reject) => reject.text_bytes(),
        }
    }

    /// The outcome as a result.
    ///
    /// # Errors
    /// The [`Reject`], when it was rejected.
    pub fn into_result(self) -> Result<Done, Reject> {
        match self {
            Self::Done(done) => Ok(done),
            Self::Answered { revision, .. } => Ok(Done {
                revision,
                created: None,
            }),
            Self::Rejected(reject) => Err(reject),
        }
    }
}
