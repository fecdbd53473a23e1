//! Updates to the fields of a Redis hash.

use super::counter::{CounterIncrement, ValueError};
use super::float::Float;
use crate::domain::Blob;
use crate::hash::{self, Fields};
use crate::tagged;

tagged! {
    /// An update to a hash.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum HashUpdate {
        /// Sets fields and returns how many of them are new.
        1 => Set(Vec<(Blob, Blob)>),
        /// Sets a field unless it exists. Returns 1 if the field was set.
        2 => SetIfAbsent((Blob, Blob)),
        /// Adds to the integer in a field, and returns the sum.
        3 => Add((Blob, i64)),
        /// Deletes fields and returns how many of them existed.
        4 => Delete(Vec<Blob>),
        /// Adds to the number in a field, and returns the bits of the sum.
        5 => AddFloat((Blob, Float)) since 24,
    }
}

impl HashUpdate {
    /// Applies the update to an encoded hash. Returns the new value (`None` if no fields remain)
    /// and the command's integer result.
    pub fn apply_to(&self, old: Option<&[u8]>) -> Result<(Option<Vec<u8>>, i64), ValueError> {
        let digits;
        let fields = old.map_or(Some(Fields::new()), hash::decode);
        let mut fields = fields.ok_or(ValueError::NotAHash)?;
        let result = match self {
            Self::Set(pairs) => pairs
                .iter()
                .map(|(name, value)| i64::from(fields.insert(&name.0, &value.0).is_none()))
                .sum(),
            Self::SetIfAbsent((name, value)) => {
                let is_new = !fields.contains_key(&*name.0);
                fields.entry(&name.0).or_insert(&value.0);
                is_new.into()
            }
            Self::Add((name, amount)) => {
                let sum = match CounterIncrement::sum(*amount, fields.get(&*name.0).copied()) {
                    Err(ValueError::NotAnInteger) => Err(ValueError::FieldNotAnInteger),
                    sum => sum,
                }?;
                digits = sum.to_string();
                fields.insert(&name.0, digits.as_bytes());
                sum
            }
            Self::AddFloat((name, amount)) => {
                let sum = match amount.add_to(fields.get(&*name.0).copied()) {
                    Err(ValueError::NotAFloat) => Err(ValueError::FieldNotAFloat),
                    sum => sum,
                }?;
                digits = sum.to_string();
                fields.insert(&name.0, digits.as_bytes());
                sum.0
            }
            Self::Delete(names) => names
                .iter()
                .map(|name| i64::from(fields.remove(&*name.0).is_some()))
                .sum(),
        };
        Ok(((!fields.is_empty()).then(|| hash::encode(&fields)), result))
    }
}
