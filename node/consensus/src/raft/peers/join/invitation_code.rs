//! The string encoding of an invitation, which an operator copies to a new machine.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::codec;
use curfew_model::domain::{ClusterId, InvitationId, SecretHash};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The prefix of every invitation code, so that people and secret scanners can recognize it.
pub const PREFIX: &str = "cfi_";
/// The length of the trailing checksum, which distinguishes a corrupt invitation from an unknown
/// one.
const CHECKSUM_BYTES: usize = 4;
const CODE_MAX_BYTES: usize = 16 * 1024;

/// Everything that a new node needs to find the cluster and to prove that it is invited.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationCode {
    pub cluster: ClusterId,
    pub id: InvitationId,
    /// The cluster stores only the hash of this secret.
    pub secret: [u8; 32],
    /// Peer addresses of members.
    pub addresses: Vec<String>,
}

impl InvitationCode {
    /// Returns the hash of the secret.
    pub fn hash(&self) -> SecretHash {
        hash_secret(&self.secret)
    }
}

pub(crate) fn hash_secret(secret: &[u8; 32]) -> SecretHash {
    SecretHash(
        digest(&SHA256, secret)
            .as_ref()
            .try_into()
            .expect("SHA-256 has 32 bytes"),
    )
}

fn checksum(bytes: &[u8]) -> Vec<u8> {
    digest(&SHA256, bytes)
        .as_ref()
        .iter()
        .copied()
        .take(CHECKSUM_BYTES)
        .collect()
}

impl fmt::Display for InvitationCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = codec::encode(self);
        bytes.extend(checksum(&bytes));
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl fmt::Debug for InvitationCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InvitationCode({})", self.id)
    }
}

/// The reason a string is not a valid invitation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidInvitation {
    #[error(
        "this is not an invitation: copy the text that `curfew cluster invite` prints; it begins with {PREFIX}"
    )]
    NotAnInvitation,
    #[error("the invitation is damaged or incomplete: copy it again, from {PREFIX} to the end")]
    Damaged,
}

impl FromStr for InvitationCode {
    type Err = InvalidInvitation;

    /// Ignores whitespace, because terminals and email clients wrap long lines.
    fn from_str(text: &str) -> Result<Self, InvalidInvitation> {
        if text.len() > CODE_MAX_BYTES {
            return Err(InvalidInvitation::NotAnInvitation);
        }
        let text: String = text.split_whitespace().collect();
        let body = text
            .strip_prefix(PREFIX)
            .ok_or(InvalidInvitation::NotAnInvitation)?;
        let bytes = URL_SAFE_NO_PAD
            .decode(body)
            .map_err(|_| InvalidInvitation::Damaged)?;
        let (body, expected_checksum) = bytes
            .split_at_checked(bytes.len().saturating_sub(CHECKSUM_BYTES))
            .ok_or(InvalidInvitation::Damaged)?;
        if checksum(body) != expected_checksum {
            return Err(InvalidInvitation::Damaged);
        }
        codec::decode(body).map_err(|_| InvalidInvitation::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn code() -> InvitationCode {
        let addresses = vec!["10.0.0.1:7402".to_owned(), "node-2.example:7402".to_owned()];
        InvitationCode {
            cluster: ClusterId(7),
            id: InvitationId([1; 12]),
            secret: [2; 32],
            addresses,
        }
    }

    #[test]
    fn parsing_ignores_whitespace_and_detects_truncation() {
        let text = code().to_string();
        let wrapped = format!("  {}\r\n{}\n", &text[..60], &text[60..]);
        assert_eq!((text.parse(), wrapped.parse()), (Ok(code()), Ok(code())));
        assert_eq!(
            text[..text.len() - 1].parse::<InvitationCode>(),
            Err(InvalidInvitation::Damaged)
        );
        assert_eq!(
            "a-cluster-secret".parse::<InvitationCode>(),
            Err(InvalidInvitation::NotAnInvitation)
        );
        assert!(
            !format!("{:?}", code()).contains("cfi_"),
            "Debug output must not contain the secret"
        );
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_input_does_not_panic(text in "(cfi_)?[A-Za-z0-9_-]{0,80}") {
            prop_assert!(text.parse::<InvitationCode>().is_err());
        }

        #[test]
        fn checksum_detects_a_changed_character(position in 4usize..100, replacement in "[A-Za-z0-9_-]") {
            let mut text = code().to_string();
            let position = position.min(text.len() - 1);
            prop_assume!(text[position..=position] != replacement);
            text.replace_range(position..=position, &replacement);
            prop_assert!(text.parse::<InvitationCode>().is_err());
        }
    }
}
