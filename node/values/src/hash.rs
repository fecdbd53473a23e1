//! A decoded Redis hash.

pub(crate) use curfew_model::hash::for_each_field;
use curfew_model::hash::{self, Fields};

/// The fields of a hash, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredHash<'a>(pub Fields<'a>);

impl<'a> StoredHash<'a> {
    pub fn has_signature(value: &[u8]) -> bool {
        value.starts_with(hash::SIGNATURE)
    }

    /// Returns `None` if the value is not a hash or is damaged.
    pub fn decode(value: &'a [u8]) -> Option<Self> {
        hash::decode(value).map(Self)
    }

    pub fn encode(&self) -> Vec<u8> {
        hash::encode(&self.0)
    }
}
