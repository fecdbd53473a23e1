//! The rules of refresh token rotation.
//!
//! Each refresh token contains its own nonce and its parent's. The session stores only the hash of
//! one nonce, the *anchor*. The anchor's token and all of its children are valid, so a lost response
//! or concurrent refreshes never invalidate a client's token. When a child is old enough, using it
//! makes it the anchor, which retires its parent and siblings. If two clients share a session, one
//! of them is then left with a retired token.
//!
//! `service/src/sessions/refresh.rs` handles a refresh, and `state/src/apply/sessions/refresh.rs`
//! applies a rotation.

use super::{Timestamp, TokenHash};
use serde::{Deserialize, Serialize};

/// The minimum age of a refresh token before using it invalidates its parent and siblings. The
/// delay lets responses to concurrent refreshes reach the client first.
pub const ROTATION_AGE_MIN_MS: u64 = 600_000;

/// The rotation state of a session.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Rotation {
    /// The nonce hash of the oldest valid refresh token. Only that token and its children are
    /// accepted. If `None`, any token with the session's secret is accepted.
    pub anchor: Option<TokenHash>,
}

/// A presented refresh token, with its secret parts hashed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HashedRefreshToken {
    /// The hash of the secret, which identifies the session.
    pub secret: TokenHash,
    /// The hash of the parent's nonce.
    pub parent: TokenHash,
    /// The hash of the token's own nonce.
    pub nonce: TokenHash,
    /// When the token was issued. A client can forge this, but doing so cannot delay another
    /// client's rotation.
    pub issued_at: Timestamp,
}

/// How to respond to a refresh token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RefreshAction {
    /// Return a JWT and a new child of the token.
    IssueSuccessor,
    /// Return only a JWT. Echoing the token could overwrite a newer one in the client's storage.
    KeepToken,
    /// Invalidate the token's parent and siblings, and then issue a new token.
    Rotate,
    /// Revoke the session, because a token was reused after a rotation invalidated it.
    Revoke,
}

impl Rotation {
    /// Decides how to respond to a token that contains this session's secret.
    pub fn action(self, token: &HashedRefreshToken, now: Timestamp) -> RefreshAction {
        match self.anchor {
            Some(anchor) if anchor == token.nonce => RefreshAction::IssueSuccessor,
            Some(anchor) if anchor != token.parent => RefreshAction::Revoke,
            _ if now.ms_since(token.issued_at) < ROTATION_AGE_MIN_MS => RefreshAction::KeepToken,
            _ => RefreshAction::Rotate,
        }
    }
}
