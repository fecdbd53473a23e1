//! Expiration arguments: seconds or milliseconds, either relative or since the epoch.

use super::call::{is_option, parse_integer};
use crate::error::{CommandError, CommandResult};
use curfew_model::domain::Timestamp;
use curfew_stored::Lifetime;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TimeUnit {
    Seconds,
    Milliseconds,
    /// Seconds since the epoch.
    UnixSeconds,
    /// Milliseconds since the epoch.
    UnixMilliseconds,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ExpiryTime {
    /// The time has passed, so the key is deleted immediately.
    Past,
    /// Milliseconds from now.
    After(u64),
    /// Milliseconds since the epoch.
    At(u64),
}

impl TimeUnit {
    /// Returns the unit of a `SET` or `GETEX` option.
    pub(crate) fn from_option(arg: &[u8]) -> Option<Self> {
        [
            ("EX", Self::Seconds),
            ("PX", Self::Milliseconds),
            ("EXAT", Self::UnixSeconds),
            ("PXAT", Self::UnixMilliseconds),
        ]
        .into_iter()
        .find_map(|(option, unit)| is_option(arg, option).then_some(unit))
    }

    /// Returns the unit of a command such as `EXPIRE`.
    pub(crate) fn from_command(name: &str) -> Option<Self> {
        match name {
            "EXPIRE" => Some(Self::Seconds),
            "PEXPIRE" => Some(Self::Milliseconds),
            "EXPIREAT" => Some(Self::UnixSeconds),
            "PEXPIREAT" => Some(Self::UnixMilliseconds),
            _ => None,
        }
    }

    /// Parses a time in this unit.
    pub(crate) fn parse(
        self,
        arg: &[u8],
        now: Timestamp,
        command: &str,
    ) -> CommandResult<ExpiryTime> {
        let number = parse_integer(arg)?;
        let factor = match self {
            Self::Seconds | Self::UnixSeconds => 1000,
            Self::Milliseconds | Self::UnixMilliseconds => 1,
        };
        let base = match self {
            Self::Seconds | Self::Milliseconds => now.0,
            Self::UnixSeconds | Self::UnixMilliseconds => 0,
        };
        let ms = number
            .checked_mul(factor)
            .filter(|ms| ms.checked_add_unsigned(base).is_some());
        let ms = ms.ok_or_else(|| invalid_expiry_error(command))?;
        let Some(ms) = u64::try_from(ms).ok().filter(|ms| *ms > 0) else {
            return Ok(ExpiryTime::Past);
        };
        Ok(match self {
            Self::Seconds | Self::Milliseconds => ExpiryTime::After(ms),
            Self::UnixSeconds | Self::UnixMilliseconds if ms <= now.0 => ExpiryTime::Past,
            Self::UnixSeconds | Self::UnixMilliseconds => ExpiryTime::At(ms),
        })
    }
}

impl ExpiryTime {
    /// Returns `None` if the time has passed.
    pub(crate) fn lifetime(self) -> Option<Lifetime> {
        match self {
            Self::Past => None,
            Self::After(ms) => Some(Lifetime::Ms(ms)),
            Self::At(ms) => Some(Lifetime::Until(ms)),
        }
    }

    pub(crate) fn remaining_ms(self, now: Timestamp) -> u64 {
        match self {
            Self::Past => 0,
            Self::After(ms) => ms,
            Self::At(ms) => Timestamp(ms).ms_since(now),
        }
    }
}

pub(crate) fn invalid_expiry_error(command: &str) -> CommandError {
    let command = command.to_ascii_lowercase();
    CommandError::new(format!("ERR invalid expire time in '{command}' command"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_expiry_in_each_unit() {
        let now = Timestamp(10_000);
        for (unit, arg, expected) in [
            (TimeUnit::Seconds, "7", Ok(ExpiryTime::After(7_000))),
            (TimeUnit::Milliseconds, "7", Ok(ExpiryTime::After(7))),
            (TimeUnit::UnixSeconds, "11", Ok(ExpiryTime::At(11_000))),
            (TimeUnit::UnixSeconds, "10", Ok(ExpiryTime::Past)),
            (TimeUnit::UnixMilliseconds, "9999", Ok(ExpiryTime::Past)),
            (TimeUnit::Seconds, "0", Ok(ExpiryTime::Past)),
            (TimeUnit::Seconds, "-1", Ok(ExpiryTime::Past)),
            (
                TimeUnit::Seconds,
                "9223372036854775807",
                Err(invalid_expiry_error("expire")),
            ),
            (TimeUnit::Seconds, "1.5", Err(CommandError::NOT_AN_INTEGER)),
        ] {
            assert_eq!(
                unit.parse(arg.as_bytes(), now, "EXPIRE"),
                expected,
                "{unit:?} {arg}"
            );
        }
    }
}
