//! Sessions that an application keeps under keys of its own, as web frameworks do in Redis: who may
//! write under a key after a session has ended there.

use super::Moment;
use crate::tagged;
use serde::{Deserialize, Serialize};

/// The longest key of an application, bytes.
pub const SESSION_KEY_MAX_BYTES: usize = 1_024;

/// What decides about late writes under the key of a session that has ended. A write is late if its
/// request read the session before the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OwnSessionKey {
    /// How the application treats its keys.
    pub writer: SessionWriter,
    /// Whether a request has read the key since the session ended.
    pub was_read: bool,
    /// When a late write under the key was last refused, accurate to ten minutes.
    pub refused_at: Option<Moment>,
}

tagged! {
    /// How an application treats its keys.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SessionWriter {
        /// A connection serves one request at a time, and reads the key before it writes.
        1 => ReadsOnItsConnection(()),
        /// If the key has no session, a login gets a new key.
        2 => NewKeyIfEmpty(()),
        /// Nothing is known.
        3 => Unknown(()),
        /// Every login gets a new key.
        4 => NewKeyAtLogin(()),
    }
}
