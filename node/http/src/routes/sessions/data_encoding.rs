//! Encodes session data as a Base64 string for use in JSON.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use curfew_model::domain::{Blob, Policy};
use curfew_service::error::{Kind, Problem};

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
