//! What `tenure` does with Redis while no agent needs to run: inspecting, releasing, and importing from Sentinel.

pub(crate) mod inspect;
pub(crate) mod manual;
pub(crate) mod release;
pub(crate) mod sentinels;
