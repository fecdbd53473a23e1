//! Increments of numeric values and hash fields, and the reasons why an update can fail.

use crate::codec::Since;
use crate::domain::parse_strict_integer;
use crate::tagged;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CounterIncrement {
    pub amount: i64,
    /// The TTL to set if the counter doesn't have one yet.
    pub initial_ttl_ms: Option<u64>,
    /// Whether to reset the counter to 0 before incrementing it, if it has no TTL.
    #[serde(with = "Since::<23>")]
    pub reset_if_no_ttl: bool,
}

tagged! {
    /// Why a value cannot be updated.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ValueError {
        /// The value is not a 64-bit integer.
        1 => NotAnInteger,
        /// The sum would overflow a 64-bit integer.
        2 => Overflow,
        3 => NotAHash since 23,
        /// The hash field is not a 64-bit integer.
        4 => FieldNotAnInteger since 23,
        /// The updated value would be too large. Holds its size and the limit, in bytes.
        5 => TooLarge((u64, u64)) since 23,
        6 => NotAFloat since 24,
        7 => FieldNotAFloat since 24,
        /// The floating-point sum would be infinite.
        8 => NotFinite since 24,
    }
}

impl CounterIncrement {
    /// Parses `value` as an integer and adds `amount`. A missing value is treated as 0.
    pub fn sum(amount: i64, value: Option<&[u8]>) -> Result<i64, ValueError> {
        let number = value.map_or(Some(0), parse_strict_integer);
        let number = number.ok_or(ValueError::NotAnInteger)?;
        number.checked_add(amount).ok_or(ValueError::Overflow)
    }
}
