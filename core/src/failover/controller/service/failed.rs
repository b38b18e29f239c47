//! The conclusion that a primary has failed, from which a failover begins.

use crate::records::{Cause, Evidence, FenceProof};
use crate::values::Moment;

/// Complete evidence that a primary must be replaced.
#[derive(Debug, Clone)]
pub(crate) struct Failed {
    pub cause: Cause,
    /// The primary's last sign of life.
    pub base: Moment,
    /// The fence proof, if the evidence itself is one.
    pub fence: Option<FenceProof>,
    pub evidence: Vec<Evidence>,
}
