//! Counts things for the numbers in findings and forecasts.

pub(crate) fn count(all: impl Iterator) -> u32 {
    u32::try_from(all.count()).unwrap_or(u32::MAX)
}
