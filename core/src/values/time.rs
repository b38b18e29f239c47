//! Time as data. The core never reads a clock: the caller passes the time.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// A length of time in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Millis(#[n(0)] pub u64);

impl fmt::Display for Millis {
    /// Prints the time as people say it, rounded down: `350 ms`, `1.5 s`, `59 s`, `12 min`, `3 h`,
    /// `7 days`. [`Period`] is the exact form, for settings.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0;
        let (seconds, tenths) = (ms / 1_000, ms % 1_000 / 100);
        f.pad(&match ms {
            0..1_000 => format!("{ms} ms"),
            1_000..10_000 if tenths > 0 => format!("{seconds}.{tenths} s"),
            1_000..120_000 => format!("{seconds} s"),
            120_000..7_200_000 => format!("{} min", seconds / 60),
            7_200_000..172_800_000 => format!("{} h", seconds / 3_600),
            172_800_000.. => format!("{} days", seconds / 86_400),
        })
    }
}

impl From<Duration> for Millis {
    /// Rounds down.
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Wall-clock milliseconds since 1970-01-01 UTC, as the leader that proposed an entry saw them.
/// For people to read. `apply` compares them only for the expiry of join tokens and users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[derive(Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
#[cbor(transparent)]
#[rustfmt::skip]
pub struct Timestamp(#[n(0)] pub u64);

impl Timestamp {
    /// The last second that a date with four digits can name.
    const PRINTED_MAX: u64 = 253_402_300_799_000;
}

impl fmt::Display for Timestamp {
    /// Prints whole seconds in UTC, as in `2025-03-04T05:06:07Z`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let since = Duration::from_millis(self.0.min(Self::PRINTED_MAX));
        let at = UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH);
        humantime::format_rfc3339_seconds(at).fmt(f)
    }
}

impl std::str::FromStr for Timestamp {
    type Err = &'static str;

    /// Reads the form that [`Timestamp`] prints.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let at = humantime::parse_rfc3339(text).ok();
        at.and_then(|at| at.duration_since(UNIX_EPOCH).ok())
            .and_then(|since| since.as_millis().try_into().ok())
            .map(Self)
            .ok_or("a time in UTC is needed, as in 2025-03-04T05:06:07Z")
    }
}

impl Millis {
    /// The next time that prints without rounding. An upper bound must be printed this way, or it
    /// would promise too much.
    #[must_use]
    pub fn rounded_up(self) -> Self {
        let step = match self.0 {
            0..1_000 => 1,
            1_000..10_000 => 100,
            10_000..120_000 => 1_000,
            120_000..7_200_000 => 60_000,
            7_200_000..172_800_000 => 3_600_000,
            172_800_000.. => 86_400_000,
        };
        Self(self.0.div_ceil(step).saturating_mul(step))
    }

    /// The sum, at most the longest possible time.
    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        Self(self.0.saturating_add(more.0))
    }

    /// The difference. 0 if `less` is longer.
    #[must_use]
    pub fn minus(self, less: Self) -> Self {
        Self(self.0.saturating_sub(less.0))
    }
}

/// A moment on one process's own clock, in microseconds. That clock never goes back, and keeps
/// running while the machine sleeps. Moments of two processes are never compared.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Moment(pub u64);

impl Moment {
    /// The moment that is `wait` later.
    #[must_use]
    pub fn after(self, wait: Millis) -> Self {
        Self(self.0.saturating_add(wait.0.saturating_mul(1_000)))
    }

    /// The moment that is `span` earlier.
    #[must_use]
    pub(crate) fn before(self, span: Millis) -> Self {
        Self(self.0.saturating_sub(span.0.saturating_mul(1_000)))
    }

    /// The time since `earlier` in whole milliseconds, rounded down. 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Millis {
        Millis(self.0.saturating_sub(earlier.0) / 1_000)
    }
}

/// A length of time as people write it in flags and files: numbers with units, such as
/// `350ms`, `1.5s`, `2m`, `1h30m` or `7d`. At most a year. Zero needs no unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Period(pub Millis);

/// Each unit of a [`Period`] with its milliseconds, longest first.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// A text that is no [`Period`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeriodError(String);

impl fmt::Display for PeriodError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} is not a length of time; write {}",
            self.0,
            Period::FORM
        )
    }
}

impl std::error::Error for PeriodError {}

impl Period {
    const FORM: &str =
        "a number with ms, s, m, h or d, such as \"350ms\" or \"1h30m\", up to a year";
    const YEAR_MS: u64 = 366 * 86_400_000;

    /// This many milliseconds.
    #[must_use]
    pub const fn from_millis(ms: u64) -> Self {
        Self(Millis(ms))
    }

    /// The time as a duration, if it is from `least` to `most` milliseconds.
    ///
    /// # Errors
    /// The rule that the time breaks, such as `it must be from 5ms to 10s`.
    pub fn between(self, least: u64, most: u64) -> Result<std::time::Duration, String> {
        let (least, most) = (Self::from_millis(least), Self::from_millis(most));
        match (least..=most).contains(&self) {
            true => Ok(self.into()),
            false => Err(format!("it must be from {least} to {most}")),
        }
    }
}

impl From<Period> for Duration {
    fn from(period: Period) -> Self {
        Self::from_millis(period.0.0)
    }
}

impl std::str::FromStr for Period {
    type Err = PeriodError;

    fn from_str(text: &str) -> Result<Self, PeriodError> {
        let ms = sum_of_terms(text).or((text == "0").then_some(0));
        ms.filter(|ms| *ms <= Self::YEAR_MS)
            .map(Self::from_millis)
            .ok_or_else(|| PeriodError(text.chars().take(40).collect()))
    }
}

/// The milliseconds of a text such as `1h30m` or `1.5s`. Each unit must be shorter than the one
/// before it, and each term a whole number of milliseconds.
fn sum_of_terms(text: &str) -> Option<u64> {
    let (mut rest, mut units, mut sum) = (text, UNITS.iter(), 0_u64);
    loop {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
        let letters = after.find(|at: char| !at.is_alphabetic());
        let (unit, after) = after.split_at(letters.unwrap_or(after.len()));
        let (_, unit_ms) = units.find(|(name, _)| *name == unit)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u64 = [whole, fraction].concat().parse().ok()?;
        let scale = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        let scaled = digits.checked_mul(*unit_ms)?;
        let term = scaled
            .checked_div(scale)
            .filter(|_| scaled.is_multiple_of(scale))?;
        (rest, sum) = (after, sum.checked_add(term)?);
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

impl fmt::Display for Period {
    /// Uses the longest unit that gives a whole number.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = self.0.0;
        let whole = |(unit, ms): &(&str, u64)| {
            let number = total.checked_div(*ms).filter(|number| *number > 0)?;
            total.is_multiple_of(*ms).then(|| format!("{number}{unit}"))
        };
        f.pad(UNITS.iter().find_map(whole).as_deref().unwrap_or("0s"))
    }
}

impl Serialize for Period {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Period {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl serde::de::Visitor<'_> for Text {
            type Value = Period;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a time in quotes: {}", Period::FORM)
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Period, E> {
                text.parse().map_err(E::custom)
            }
        }
        deserializer.deserialize_str(Text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_reads_back_as_it_prints_and_none_is_too_late_to_print() {
        let (text, at) = ("2000-02-29T00:00:01Z", Timestamp(951_782_401_000));
        assert_eq!((text.parse(), at.to_string().as_str()), (Ok(at), text));
        assert!("2001-02-29T00:00:00Z".parse::<Timestamp>().is_err());
        assert_eq!(Timestamp(u64::MAX).to_string(), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn a_period_has_a_unit_and_reads_back_as_it_prints() {
        let good = [
            ("0s", 0),
            ("350ms", 350),
            ("90s", 90_000),
            ("2m", 120_000),
            ("1h", 3_600_000),
            ("7d", 604_800_000),
        ];
        for (text, ms) in good {
            assert_eq!(text.parse(), Ok(Period::from_millis(ms)));
            assert_eq!(Period::from_millis(ms).to_string(), text);
        }
        for (text, ms) in [("1.5s", 1_500), ("1h30m", 5_400_000), ("0.25h1ms", 900_001)] {
            assert_eq!(text.parse(), Ok(Period::from_millis(ms)));
        }
        assert_eq!("0".parse(), Ok(Period::default()));
        for bad in [
            "",
            "10",
            "s",
            "-1s",
            "0.5ms",
            "1s1h",
            "1h30",
            "1.2.3s",
            "1 s",
            "367d",
            "18446744073709551615h",
        ] {
            assert!(bad.parse::<Period>().is_err(), "{bad}");
        }
    }
}
