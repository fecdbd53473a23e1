//! Increments of integer values and hash fields, and the reasons why an update can fail.

use crate::codec::Since;
use crate::domain::exact_integer;
use crate::tagged;
use serde::{Deserialize, Serialize};

/// Adds to a counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AddToCounter {
    /// How much.
    pub amount: i64,
    /// The lifetime for a counter that has none, milliseconds.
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
        /// The value is not a hash.
        3 => NoHash(()) since 23,
        /// The hash field is not a 64-bit integer.
        4 => NoIntegerField(()) since 23,
        /// The value would have the first number of bytes, which exceeds the second.
        5 => TooLarge((u64, u64)) since 23,
    }
}

impl AddToCounter {
    /// The sum of the amount and the number in a value. A missing value counts as 0.
    ///
    /// # Errors
    /// See [`ValueFault`].
    pub fn sum(amount: i64, value: Option<&[u8]>) -> Result<i64, ValueFault> {
        let number = value.map_or(Some(0), exact_integer);
        let number = number.ok_or(ValueFault::NoInteger(()))?;
        number.checked_add(amount).ok_or(ValueFault::Overflow(()))
    }
}
