//! Tracks the lock that a PHP request holds on its session. If the request doesn't release the
//! lock, its browser is blocked until the lock expires.

use super::availability::Availability;
use super::commands::call::{is_option, parse_integer};
use super::lock_holders::LockHolder;
use super::reply::Reply;
use super::request::Args;
use curfew_platform::clock::wait::Deadline;
use std::time::Duration;

/// The longest time that a stopping node waits for one lock.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(300);
/// How long a stopping node waits for a command that should follow immediately.
const NEXT_COMMAND_TIMEOUT: Duration = Duration::from_secs(4);

/// A longer value isn't a lock's token.
const VALUE_MAX_BYTES: usize = 512;

/// A connection's most recent lock. It is a session lock once the connection reads a key that is a
/// prefix of the lock's key, as with `ci_session:ID` and `ci_session:ID:lock`.
#[derive(Default)]
pub(crate) struct SessionLock {
    key: Vec<u8>,
    value: Vec<u8>,
    ttl: Duration,
    is_session_lock: bool,
    was_just_acquired: bool,
    /// Delays the node's shutdown.
    holder: Option<LockHolder>,
    /// Whether the locked session has ended, so that the request could not save or renew it.
    has_lost_session: bool,
}

impl SessionLock {
    pub(crate) fn delays_shutdown(&self) -> bool {
        self.holder.is_some()
    }

    /// Returns whether the connection may run more commands. A stopping node waits for them,
    /// because they may acquire a lock.
    pub(crate) fn begin_commands(&mut self, availability: &Availability) -> bool {
        if !availability.is_stopping() || !availability.lock_holders.is_used() {
            return true;
        }
        if self.holder.is_none() {
            let limit = Deadline::after(NEXT_COMMAND_TIMEOUT);
            self.holder = availability.lock_holders.register(limit);
        }
        self.delays_shutdown()
    }

    /// Returns whether the connection may stay open.
    pub(crate) fn end_commands(&mut self, availability: &Availability) -> bool {
        if !self.is_session_lock && !self.was_just_acquired {
            self.holder = None;
        }
        self.delays_shutdown() || !availability.is_closing()
    }

    /// Returns the key and value of a lock that protects nothing anymore. Some frameworks exit without
    /// releasing it.
    pub(crate) fn abandoned(&self) -> Option<(&[u8], &[u8])> {
        self.has_lost_session.then_some((&self.key, &self.value))
    }

    /// Records that a command failed because the request's login was revoked.
    pub(crate) fn observe_late_save(&mut self) {
        self.has_lost_session |= self.is_session_lock;
    }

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
        self.was_just_acquired = false;
        match (command, reply) {
            ("SET", Reply::Status("OK")) if has_nx() => {
                *self = Self {
                    key: key.to_vec(),
                    value: args
                        .get(2)
                        .filter(|value| value.len() <= VALUE_MAX_BYTES)
                        .unwrap_or_default()
                        .to_vec(),
                    ttl: parse_ttl(args).map_or(LOCK_WAIT_MAX, |ttl| ttl.min(LOCK_WAIT_MAX)),
                    was_just_acquired: true,
                    // Each registration covers one lock, so that a shutdown can't wait forever.
                    holder: self.holder.take().filter(|_| !self.is_session_lock),
                    ..Self::default()
                };
            }
            ("GET" | "GETEX", _) if is_locked && !self.is_session_lock => {
                self.is_session_lock = true;
                let expiry = Deadline::after(self.ttl);
                match &self.holder {
                    Some(holder) => holder.update_deadline(|_| expiry),
                    None => self.holder = availability.lock_holders.register(expiry),
                }
            }
            ("SET" | "SETEX", _) if is_locked => self.expect_release(availability),
            ("PING", _) => self.expect_release(availability),
            ("EXPIRE", Reply::Integer(0)) if is_locked => self.has_lost_session = true,
            ("DEL" | "UNLINK" | "EVAL" | "EVALSHA", _) if names_lock() => *self = Self::default(),
            _ => {}
        }
    }

    /// A request saves its session or sends `PING` just before it releases its lock. If no release
    /// follows, the lock was abandoned or isn't a session lock.
    fn expect_release(&self, availability: &Availability) {
        if let Some(holder) = &self.holder
            && availability.is_stopping()
        {
            holder.update_deadline(|deadline| deadline.min(Deadline::after(NEXT_COMMAND_TIMEOUT)));
        }
    }
}

/// Returns the `EX` or `PX` option of a `SET` command.
fn parse_ttl(args: Args<'_>) -> Option<Duration> {
    let option = |name| {
        let mut rest = args.iter_from(3).skip_while(|arg| !is_option(arg, name));
        u64::try_from(parse_integer(rest.nth(1)?).ok()?).ok()
    };
    let seconds = option("EX").map(Duration::from_secs);
    seconds.or_else(|| option("PX").map(Duration::from_millis))
}
