//! A human-readable duration: `90s`, `5m`, `12h`, or `7d`.

use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// Unit suffixes and their lengths in seconds, longest first.
const UNITS: [(&str, u64); 4] = [("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1)];

/// A positive duration in whole seconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Interval(u64);

impl Interval {
    pub const DAY: Self = Self(86_400);

    pub fn seconds(self) -> u64 {
        self.0
    }
}

/// Parses a number with an optional unit, which defaults to seconds.
impl FromStr for Interval {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (number, unit) = text.split_at(
            text.find(|c: char| !c.is_ascii_digit())
                .unwrap_or(text.len()),
        );
        let unit = if unit.is_empty() {
            Some(1)
        } else {
            UNITS
                .iter()
                .find(|(name, _)| *name == unit)
                .map(|(_, seconds)| *seconds)
        };
        let seconds = unit.and_then(|unit| number.parse::<u64>().ok()?.checked_mul(unit));
        seconds
            .filter(|seconds| *seconds > 0)
            .map(Self)
            .ok_or("is not a number of seconds, or a number followed by s, m, h or d")
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, seconds) = UNITS
            .iter()
            .find(|(_, seconds)| self.0.is_multiple_of(*seconds))
            .unwrap_or(&UNITS[3]);
        write!(f, "{}{unit}", self.0 / seconds)
    }
}

impl Serialize for Interval {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Also accepts integers, because an environment variable such as `3600` is parsed as one.
impl<'de> Deserialize<'de> for Interval {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct IntervalVisitor;
        impl Visitor<'_> for IntervalVisitor {
            type Value = Interval;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration such as \"12h\" or \"7d\"")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Interval, E> {
                text.parse()
                    .map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
            }

            fn visit_u64<E: de::Error>(self, seconds: u64) -> Result<Interval, E> {
                self.visit_str(&seconds.to_string())
            }

            fn visit_i64<E: de::Error>(self, seconds: i64) -> Result<Interval, E> {
                self.visit_str(&seconds.to_string())
            }
        }
        deserializer.deserialize_any(IntervalVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_interval_with_optional_unit() {
        for (text, seconds, formatted) in [
            ("1", 1, "1s"),
            ("90s", 90, "90s"),
            ("5m", 300, "5m"),
            ("24h", 86_400, "1d"),
            ("90d", 7_776_000, "90d"),
        ] {
            let interval: Interval = text.parse().unwrap();
            assert_eq!(
                (interval.seconds(), interval.to_string().as_str()),
                (seconds, formatted),
                "{text}"
            );
            assert_eq!(
                serde_json::from_value::<Interval>(serde_json::to_value(interval).unwrap())
                    .unwrap(),
                interval
            );
        }
        assert_eq!(
            serde_json::from_str::<Interval>("3600").unwrap().seconds(),
            3_600
        );
        for invalid in [
            "",
            "0",
            "d",
            "0d",
            "1.5h",
            "-1",
            "1w",
            "1 d",
            "18446744073709551615d",
        ] {
            assert!(invalid.parse::<Interval>().is_err(), "{invalid:?}");
        }
        assert!(serde_json::from_str::<Interval>("-1").is_err());
    }
}
