//! Increments of integer values and hash fields, and the reasons why an update can fail.

use crate::codec::Since;
use crate::domain::exact_integer;
use crate::tagged;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AddToCounter {
    pub amount: i64,
    /// The TTL to set if the counter doesn't have one yet.
    pub first_ttl_ms: Option<u64>,
    /// Whether a counter without a TTL restarts from 0.
    #[serde(with = "Since::<23>")]
    pub restarts: bool,
}

tagged! {
    /// Why a value cannot be updated.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ValueFault {
        /// The value is not a 64-bit integer.
        1 => NoInteger(()),
        /// The sum would overflow a 64-bit integer.
        2 => Overflow(()),
        3 => NoHash(()) since 23,
        /// The hash field is not a 64-bit integer.
        4 => NoIntegerField(()) since 23,
        /// The updated value would be too large. Holds its size and the limit, in bytes.
        5 => TooLarge((u64, u64)) since 23,
    }
}

impl AddToCounter {
    /// Parses `value` as an integer and adds `amount`. A missing value is treated as 0.
    pub fn sum(amount: i64, value: Option<&[u8]>) -> Result<i64, ValueFault> {
        let number = value.map_or(Some(0), exact_integer);
        let number = number.ok_or(ValueFault::NoInteger(()))?;
        number.checked_add(amount).ok_or(ValueFault::Overflow(()))
    }
}
