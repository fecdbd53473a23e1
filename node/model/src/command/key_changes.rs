//! Changes to individual keys of a session's data, which is then a JSON object of strings.

use super::counter::ValueError;
use crate::domain::Blob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Changes that take effect together, in the order of these fields.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyChanges {
    pub clear: bool,
    pub remove: Vec<String>,
    pub set: BTreeMap<String, String>,
}

/// Session data can contain secrets.
impl fmt::Debug for KeyChanges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeyChanges").finish_non_exhaustive()
    }
}

/// The decoded form of session data that has keys.
pub struct KeyedData {
    pub entries: BTreeMap<String, String>,
    encoded_bytes: usize,
}

impl KeyedData {
    /// Fails with [`ValueError::NotAHash`] if the data has another format.
    pub fn decode(data: &[u8]) -> Result<Self, ValueError> {
        let entries = match data {
            [] => BTreeMap::new(),
            _ => serde_json::from_slice(data).map_err(|_| ValueError::NotAHash)?,
        };
        Ok(Self {
            entries,
            encoded_bytes: data.len().max("{}".len()),
        })
    }

    /// Returns the data with the changes. If `max_bytes` has been lowered, only growth fails.
    pub fn change(mut self, changes: &KeyChanges, max_bytes: u64) -> Result<Blob, ValueError> {
        if changes.clear {
            self.entries.clear();
        }
        for key in &changes.remove {
            self.entries.remove(key);
        }
        self.entries.extend(changes.set.clone());
        let new = serde_json::to_vec(&self.entries).expect("strings always serialize");
        if new.len() as u64 > max_bytes && new.len() > self.encoded_bytes {
            return Err(ValueError::TooLarge((new.len() as u64, max_bytes)));
        }
        Ok(Blob(new.into()))
    }
}
