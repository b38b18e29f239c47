//! Converts what an agent says of an instance to a proxy.

use crate::v1;
use tenure_core::vouching::{Discrepancy, Testimony};

impl From<v1::Testimony> for Testimony {
    fn from(wire: v1::Testimony) -> Self {
        match wire {
            v1::Testimony::Unspecified => Self::Unknown,
            v1::Testimony::Vouches => Self::Vouches,
            v1::Testimony::Exited => Self::Denies(Discrepancy::Exited),
            v1::Testimony::OtherIdentity => Self::Denies(Discrepancy::OtherIdentity),
            v1::Testimony::LacksWrites => Self::Denies(Discrepancy::LacksWrites),
            v1::Testimony::RefusesLogin => Self::Denies(Discrepancy::RefusesLogin),
        }
    }
}

impl From<Testimony> for v1::Testimony {
    fn from(testimony: Testimony) -> Self {
        match testimony {
            Testimony::Unknown => Self::Unspecified,
            Testimony::Vouches => Self::Vouches,
            Testimony::Denies(Discrepancy::Exited) => Self::Exited,
            Testimony::Denies(Discrepancy::OtherIdentity) => Self::OtherIdentity,
            Testimony::Denies(Discrepancy::LacksWrites) => Self::LacksWrites,
            Testimony::Denies(Discrepancy::RefusesLogin) => Self::RefusesLogin,
        }
    }
}
