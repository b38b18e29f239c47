//! Converts what an agent says of an instance to a proxy.

use crate::v1;
use tenure_core::failover::vouching::{DataEvidence, Discrepancy};

impl From<v1::DataEvidence> for DataEvidence {
    fn from(wire: v1::DataEvidence) -> Self {
        match wire {
            v1::DataEvidence::Unspecified => Self::Unknown,
            v1::DataEvidence::Pending => Self::Pending,
            v1::DataEvidence::Vouches => Self::Vouches,
            v1::DataEvidence::Exited => Self::Denies(Discrepancy::Exited),
            v1::DataEvidence::OtherIdentity => Self::Denies(Discrepancy::OtherIdentity),
            v1::DataEvidence::LacksWrites => Self::Denies(Discrepancy::LacksWrites),
            v1::DataEvidence::RefusesLogin => Self::Denies(Discrepancy::RefusesLogin),
        }
    }
}

impl From<DataEvidence> for v1::DataEvidence {
    fn from(evidence: DataEvidence) -> Self {
        match evidence {
            DataEvidence::Unknown => Self::Unspecified,
            DataEvidence::Pending => Self::Pending,
            DataEvidence::Vouches => Self::Vouches,
            DataEvidence::Denies(Discrepancy::Exited) => Self::Exited,
            DataEvidence::Denies(Discrepancy::OtherIdentity) => Self::OtherIdentity,
            DataEvidence::Denies(Discrepancy::LacksWrites) => Self::LacksWrites,
            DataEvidence::Denies(Discrepancy::RefusesLogin) => Self::RefusesLogin,
        }
    }
}
