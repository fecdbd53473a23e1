//! The numbers in floating-point counters.

use super::counter::ValueError;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of decimal places that Redis keeps.
const DECIMALS_MAX: usize = 17;

/// An `f64`, stored as its bits so that it fits the integer result of a write.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Float(pub i64);

impl Float {
    /// Returns `None` unless `text` is a finite decimal number.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
        // Adding zero turns -0 into 0.
        number
            .is_finite()
            .then(|| Self((number + 0.0).to_bits().cast_signed()))
    }

    /// Adds this number to `value`, which is 0 if missing. The sum is rounded to the decimal places
    /// of the operands, so that 0.1 + 0.2 is 0.3, as it is with the wider floats of Redis.
    pub(super) fn add_to(self, value: Option<&[u8]>) -> Result<Self, ValueError> {
        let old = value.map_or(Some(Self::default()), Self::parse);
        let old = old.ok_or(ValueError::NotAFloat)?;
        let decimals = old.decimals().max(self.decimals()).min(DECIMALS_MAX);
        let sum = format!("{:.decimals$}", old.to_f64() + self.to_f64());
        Self::parse(sum.as_bytes()).ok_or(ValueError::NotFinite)
    }

    fn decimals(self) -> usize {
        self.to_string().split('.').nth(1).map_or(0, str::len)
    }

    fn to_f64(self) -> f64 {
        f64::from_bits(self.0.cast_unsigned())
    }
}

impl fmt::Display for Float {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_f64().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn every_sum_can_be_parsed_again(bits: i64, old in "[-+]?[0-9.]{0,20}(e-?[0-9]{1,3})?|.{0,4}") {
            if let Ok(sum) = Float(bits).add_to(Some(old.as_bytes())) {
                prop_assert_eq!(Float::parse(sum.to_string().as_bytes()), Some(sum));
            }
        }

        #[test]
        fn sums_of_cents_are_exact(old: i32, amount: i32) {
            let cents = |count: i64| Float::parse(format!("{count}e-2").as_bytes()).unwrap();
            let (old, amount) = (i64::from(old), i64::from(amount));
            let sum = cents(amount).add_to(Some(cents(old).to_string().as_bytes()));
            prop_assert_eq!(sum, Ok(cents(old + amount)));
        }
    }
}
