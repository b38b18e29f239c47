//! Places in the write-ahead log, and the files that contain them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A log sequence number: how many bytes of WAL lie before a place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Lsn(pub(crate) u64);

impl Lsn {
    /// Reads PostgreSQL's form, such as `0/3000148`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
        Some(Self(half(high)? << 32 | half(low)?))
    }

    /// How many bytes lie between `earlier` and this place. 0 if it is not earlier.
    pub(crate) fn beyond(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

impl TryFrom<String> for Lsn {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).ok_or_else(|| format!("{text:?} is not an LSN"))
    }
}

impl From<Lsn> for String {
    fn from(lsn: Lsn) -> Self {
        lsn.to_string()
    }
}

/// The size of each WAL file in bytes: a power of two from 1 MiB to 1 GiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub(crate) struct SegmentSize(u64);

impl TryFrom<u64> for SegmentSize {
    type Error = String;

    fn try_from(bytes: u64) -> Result<Self, String> {
        match bytes.is_power_of_two() && (1 << 20..=1 << 30).contains(&bytes) {
            true => Ok(Self(bytes)),
            false => Err(format!("{bytes} is not the size of a WAL segment")),
        }
    }
}

impl From<SegmentSize> for u64 {
    fn from(size: SegmentSize) -> Self {
        size.0
    }
}

impl SegmentSize {
    /// The number of the segment that contains a place.
    pub(crate) fn number_of(self, lsn: Lsn) -> u64 {
        lsn.0 / self.0
    }

    /// Where the segment begins that contains a place.
    pub(crate) fn start_of(self, lsn: Lsn) -> Lsn {
        Lsn(self.number_of(lsn) * self.0)
    }

    /// The name of a segment's file in `pg_wal`.
    pub(crate) fn file_name(self, timeline: u32, number: u64) -> String {
        let per_half = (1 << 32) / self.0;
        let (high, low) = (number / per_half, number % per_half);
        format!("{timeline:08X}{high:08X}{low:08X}")
    }

    /// Where the segment begins whose file name ends with these 16 digits.
    pub(crate) fn start_of_file(self, digits: &str) -> Option<Lsn> {
        let half = |part| u32::from_str_radix(part, 16).ok().map(u64::from);
        let (high, low) = digits.split_at_checked(8)?;
        (half(high)? << 32)
            .checked_add(half(low)? * self.0)
            .map(Lsn)
    }
}

/// The files of one timeline with the numbers from `first` to just before `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentRange {
    pub(crate) timeline: u32,
    pub(crate) first: u64,
    pub(crate) end: u64,
}

impl SegmentRange {
    pub(crate) fn file_names(self, size: SegmentSize) -> impl Iterator<Item = String> {
        (self.first..self.end).map(move |number| size.file_name(self.timeline, number))
    }
}

/// The name of a timeline's history file in `pg_wal`.
pub(crate) fn history_file(timeline: u32) -> String {
    format!("{timeline:08X}.history")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_and_files_have_postgresqls_names() {
        let lsn = Lsn::parse("2A/FF0001C8").unwrap();
        assert_eq!(lsn.to_string(), "2A/FF0001C8");
        for (bytes, name) in [
            (16 << 20, "000000030000002A000000FF"),
            (1 << 20, "000000030000002A00000FF0"),
        ] {
            let size = SegmentSize::try_from(bytes).unwrap();
            assert_eq!(size.file_name(3, size.number_of(lsn)), name);
            assert_eq!(size.start_of_file(&name[8..]), Some(size.start_of(lsn)));
        }
        for wrong in ["", "1", "1/", "1/100000000", "x/1"] {
            assert_eq!(Lsn::parse(wrong), None, "{wrong}");
        }
        assert!(SegmentSize::try_from(0).is_err());
    }
}
