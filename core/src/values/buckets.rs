//! The upper bounds of the histograms in `/metrics`. Servers, their storage and agents use the same
//! ones.

use std::time::Duration;

/// For disks and requests: 0.1 ms to 1 s.
pub fn fast() -> impl Iterator<Item = Duration> {
    let micros = [
        100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
    ];
    micros.into_iter().map(Duration::from_micros)
}

/// For outages: 10 ms to 5 minutes.
pub fn outage() -> impl Iterator<Item = Duration> {
    let millis = [
        10, 25, 50, 100, 250, 500, 1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 300_000,
    ];
    millis.into_iter().map(Duration::from_millis)
}
