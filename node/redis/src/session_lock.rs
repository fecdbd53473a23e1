//! Tracks the lock that a PHP request holds on its session. If the request doesn't release the
//! lock, its browser is blocked until the lock expires.

use super::availability::Availability;
use super::commands::call::is_option;
use super::reply::Reply;
use super::request::Args;
use tokio::sync::watch;

/// A connection's most recent lock. It is a session lock once the connection reads a key that is a
/// prefix of the lock's key, as with `ci_session:ID` and `ci_session:ID:lock`.
#[derive(Default)]
pub(crate) struct SessionLock {
    key: Vec<u8>,
    /// Delays the node's shutdown.
    holder: Option<watch::Receiver<()>>,
    /// Whether the locked session could not be renewed, which some frameworks treat as fatal.
    pub(crate) has_lost_session: bool,
}

impl SessionLock {
    /// Updates the lock after a successful command.
    pub(crate) fn observe(
        &mut self,
        command: &str,
        args: Args<'_>,
        reply: &Reply,
        availability: &Availability,
    ) {
        let key = args.get(1).unwrap_or_default();
        let is_locked = self.key.len() > key.len() && self.key.starts_with(key);
        let has_nx = || args.iter_from(3).any(|arg| is_option(arg, "NX"));
        let names_lock = || args.iter_from(1).any(|arg| arg == self.key);
        match (command, reply) {
            ("SET", Reply::Status("OK")) if has_nx() => {
                *self = Self::default();
                self.key = key.to_vec();
            }
            ("GET" | "GETEX", _) if is_locked => {
                self.holder = Some(availability.lock_holders.subscribe())
            }
            ("EXPIRE", Reply::Integer(0)) if is_locked => self.has_lost_session = true,
            ("DEL" | "UNLINK" | "EVAL" | "EVALSHA", _) if names_lock() => *self = Self::default(),
            _ => {}
        }
    }
}
