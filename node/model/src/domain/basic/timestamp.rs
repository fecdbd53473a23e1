//! Timestamps in cluster time, and the stamp that a leader writes into a log entry.

use crate::domain::InvalidId;
use jiff::fmt::temporal::Pieces;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A point in cluster time, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Timestamp(pub u64);

/// The latest representable timestamp, 9999-12-30T22:00:00.000Z. `jiff` reserves the rest of that
/// year for time zone offsets. Later timestamps are clamped to this value.
const TIMESTAMP_MAX_MS: u64 = 253_402_207_200_000;

impl Timestamp {
    /// Adds `ms` milliseconds, saturating at the latest representable timestamp.
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms).min(TIMESTAMP_MAX_MS))
    }

    /// Returns the milliseconds elapsed since `earlier`, saturating at 0.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns whole seconds since the Unix epoch, as used in JWT claims.
    pub fn unix_seconds(self) -> u64 {
        self.0 / 1000
    }

    /// Parses an RFC 3339 timestamp, converting it to UTC and truncating it to milliseconds.
    /// Out-of-range times are clamped, which is safe because nothing in the state predates 1970.
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        // `jiff::Timestamp` would reject the last hours of 9999, which callers use for "never".
        let text = truncate_to_milliseconds(text);
        let pieces = Pieces::parse(&text).ok()?;
        let local = pieces.date().to_datetime(pieces.time()?);
        let offset = pieces.to_numeric_offset()?;
        let epoch = offset.to_datetime(jiff::Timestamp::UNIX_EPOCH);
        let ms = local.duration_since(epoch).as_millis();
        Some(Self(0).plus_ms(u64::try_from(ms).unwrap_or(0)))
    }
}

/// RFC 3339 allows any number of fractional digits, but `jiff` accepts at most nine.
fn truncate_to_milliseconds(text: &str) -> String {
    let Some((seconds, rest)) = text.split_once('.') else {
        return text.to_owned();
    };
    let offset = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    let fraction = &rest[..rest.len() - offset.len()];
    format!("{seconds}.{fraction:.3}{offset}")
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = i64::try_from(self.0.min(TIMESTAMP_MAX_MS)).expect("clamped to the valid range");
        let stamp = jiff::Timestamp::from_millisecond(ms).expect("clamped to the valid range");
        write!(f, "{stamp:.3}")
    }
}

impl FromStr for Timestamp {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        Self::from_rfc3339(text).ok_or(InvalidId(
            "a timestamp must be in RFC 3339 format, with a valid date and a time zone, as in 2026-01-01T10:00:00.000Z",
        ))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The number of bits that hold the time in a packed [`Stamp`]. Every representable timestamp fits.
const TIMESTAMP_BITS: u32 = 48;

/// The cluster time of a log entry, plus the number of clock recoveries that the leader had
/// applied.
///
/// Cluster time goes backward only in a clock recovery. A leader may stamp an entry before applying
/// a recovery that precedes the entry in the log. Such an entry has the wrong time, and the count
/// lets every node detect this.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stamp {
    /// The number of times that cluster time had been set back.
    pub recoveries: u16,
    pub at: Timestamp,
}

impl Stamp {
    /// Packs the recovery count into the high bits and the timestamp into the low bits.
    pub fn to_bits(self) -> u64 {
        // `plus_ms` clamps the timestamp so that it fits.
        let at = self.at.plus_ms(0).0;
        (u64::from(self.recoveries) << TIMESTAMP_BITS) | at
    }

    /// Reverses [`to_bits`](Self::to_bits).
    pub fn from_bits(bits: u64) -> Self {
        let recoveries = u16::try_from(bits >> TIMESTAMP_BITS).expect("16 bits are left");
        Self {
            recoveries,
            at: Timestamp(bits & ((1 << TIMESTAMP_BITS) - 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_and_parses_rfc3339() {
        let timestamp = Timestamp(1_767_261_600_000);
        assert_eq!(timestamp.to_string(), "2026-01-01T10:00:00.000Z");
        assert_eq!(
            Timestamp::from_rfc3339("2026-01-01T12:00:00.000+02:00"),
            Some(timestamp)
        );
        assert_eq!(
            Timestamp::from_rfc3339(&Timestamp(u64::MAX).to_string()),
            Some(Timestamp(TIMESTAMP_MAX_MS))
        );
        assert_eq!(
            Timestamp::from_rfc3339("1969-07-20T00:00:00Z"),
            Some(Timestamp(0))
        );
        assert_eq!(
            Timestamp::from_rfc3339("9999-12-31T23:59:59Z"),
            Some(Timestamp(TIMESTAMP_MAX_MS))
        );
    }

    #[test]
    fn parses_every_form_of_rfc3339() {
        const BASE_MS: u64 = 1_767_261_600_000;
        for (text, expected) in [
            ("2026-01-01t10:00:00z", BASE_MS),
            ("2026-01-01 10:00:00Z", BASE_MS),
            ("2026-01-01T10:00:00-00:00", BASE_MS),
            ("2026-01-02T09:59:00+23:59", BASE_MS),
            ("2025-12-31T22:00:00.5-12:00", BASE_MS + 500),
            ("2026-01-01T10:00:00.0789999999999999999999Z", BASE_MS + 78),
            ("2016-12-31T23:59:60Z", 1_483_228_799_000),
            ("0000-02-29T00:00:00Z", 0),
        ] {
            assert_eq!(text.parse().ok(), Some(Timestamp(expected)), "{text}");
        }
    }

    #[test]
    fn rejects_ambiguous_and_impossible_times() {
        for invalid in [
            "",
            "yesterday",
            "2026-01-01",
            "2026-01-01T10:00:00",
            "2026-01-01T10:00:00[Europe/Berlin]",
            "2026-01-01T10:00:00.Z",
            "2026-01-01T10:00:00.\u{ff12}Z",
            "2026-01-01T10:00:00Z ",
            "2026-01-01T24:00:00Z",
            "2026-01-01T10:00:61Z",
            "2026-02-29T10:00:00Z",
        ] {
            assert_eq!(Timestamp::from_rfc3339(invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn stamp_round_trips_through_bits() {
        let max = Timestamp(u64::MAX).plus_ms(0);
        for stamp in [
            Stamp::default(),
            Stamp {
                recoveries: u16::MAX,
                at: max,
            },
            Stamp {
                recoveries: 1,
                at: Timestamp(1_767_261_600_000),
            },
        ] {
            assert_eq!(Stamp::from_bits(stamp.to_bits()), stamp);
        }
        assert_eq!(
            Stamp {
                recoveries: 0,
                at: Timestamp(77)
            }
            .to_bits(),
            77
        );
        assert_eq!(
            Stamp::from_bits(
                Stamp {
                    recoveries: 3,
                    at: Timestamp(u64::MAX)
                }
                .to_bits()
            ),
            Stamp {
                recoveries: 3,
                at: max
            }
        );
    }
}
