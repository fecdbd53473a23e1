//! The forms of session data in JSON: a Base64 string, or changes to keys.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use curfew_model::command::KeyChanges;
use curfew_model::domain::{Blob, Policy};
use curfew_service::error::{Kind, Problem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Standard Base64, with optional padding because some clients omit it.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

pub(super) fn encode(data: &Blob) -> String {
    BASE64.encode(&data.0)
}

/// Decodes the data from a JSON field.
pub(super) fn decode(field: &str, text: &str, policy: &Policy) -> Result<Blob, Problem> {
    let bytes = BASE64.decode(text).map_err(|_| {
        Problem::invalid_field(format!(
            "{field} must be valid Base64 (RFC 4648, section 4)"
        ))
    })?;
    let length = bytes.len() as u64;
    let max = policy.session_data_max_bytes;
    if length > max {
        return Err(Problem::new(
            Kind::DataTooLarge,
            format!("{field} is {length} bytes, but session_data_max_bytes allows only {max}"),
        ));
    }
    Ok(Blob(bytes.into()))
}

/// Changes to the keys of a new session's data, in this order: `clear`, `remove`, `set`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DataChanges {
    /// If `true`, removes all keys.
    pub(super) clear: Option<bool>,
    /// The keys to remove.
    pub(super) remove: Option<Vec<String>>,
    /// The values to store.
    pub(super) set: Option<BTreeMap<String, String>>,
}

impl From<DataChanges> for KeyChanges {
    fn from(changes: DataChanges) -> Self {
        Self {
            clear: changes.clear.unwrap_or(false),
            remove: changes.remove.unwrap_or_default(),
            set: changes.set.unwrap_or_default(),
        }
    }
}
