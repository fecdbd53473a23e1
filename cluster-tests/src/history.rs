//! Records every client operation with timestamps from a single clock. [`crate::check`] validates
//! the resulting history.

use crate::secrets::SecretTracker;
use parking_lot::Mutex;
use serde::Serialize;
use std::fmt;
use std::sync::Arc;

/// The outcome of an operation, as observed by the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum OperationOutcome {
    /// A write that was acknowledged.
    Done { index: u64 },
    /// A revocation with `confirm=everywhere` that was acknowledged.
    Everywhere { index: u64 },
    /// A write that was acknowledged without a log index, as in the Redis protocol.
    Acknowledged,
    /// A read that found the session active.
    Accepted,
    /// A write that was definitely not applied, or a read that rejected the session.
    Refused {
        /// The error code from the response.
        code: String,
    },
    /// The outcome is unknown: status 504, a timeout or a broken connection.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Operation {
    Start {
        user: String,
        /// The new session's ID, known only if the request was acknowledged.
        session: Option<String>,
    },
    /// Any read that reveals whether a session is active, such as authentication.
    Read {
        session: String,
        strict: bool,
    },
    /// List a user's sessions, including ended ones, with a strict read.
    List {
        user: String,
        /// The session IDs returned.
        sessions: Vec<String>,
    },
    /// Replace the value of a stored session.
    Save {
        session: String,
        /// A unique ID for this save, embedded in the value.
        save: u64,
    },
    /// A strict read that returned the value of a stored session.
    Load {
        session: String,
        /// The ID of the save that wrote the value.
        save: u64,
    },
    RevokeSession {
        session: String,
    },
    /// Revoke all of a user's sessions, with one optional exception.
    RevokeUser {
        user: String,
        /// The ID of the session to keep active.
        except: Option<String>,
    },
    /// Revoke all sessions started before a cutoff time.
    RevokeBefore {
        /// The cutoff, as an exclusive log index.
        below: u64,
    },
}

/// A recorded operation and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HistoryEntry {
    pub client: String,
    /// The target node. IDs above [`crate::load::readers::VERIFIER_ID_BASE`] identify verifiers.
    pub node: u64,
    pub operation: Operation,
    /// When the request was sent, in microseconds of `CLOCK_MONOTONIC`.
    pub t0: u64,
    /// When the response arrived or the client gave up, on the same clock as `t0`.
    pub t1: u64,
    pub ending: OperationOutcome,
}

impl HistoryEntry {
    pub fn is_acknowledged(&self) -> bool {
        matches!(
            self.ending,
            OperationOutcome::Done { .. }
                | OperationOutcome::Everywhere { .. }
                | OperationOutcome::Acknowledged
        )
    }
}

impl fmt::Display for HistoryEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} to {} us, client {:?}, node {}: {:?} -> {:?}",
            self.t0, self.t1, self.client, self.node, self.operation, self.ending
        )
    }
}

/// Collects the history of all clients of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Recorder {
    entries: Arc<Mutex<Vec<HistoryEntry>>>,
    /// The secrets that clients sent or received, which must not appear in any log or data
    /// directory.
    pub secrets: SecretTracker,
}

impl Recorder {
    pub fn add(&self, entry: HistoryEntry) {
        self.entries.lock().push(entry);
    }

    /// Returns all entries so far, sorted by start time.
    pub fn entries(&self) -> Vec<HistoryEntry> {
        let mut entries = self.entries.lock().clone();
        entries.sort_by_key(|entry| entry.t0);
        entries
    }

    /// Returns the start time of the client's most recent operation.
    pub fn last_start_us(&self, client: &str) -> Option<u64> {
        let entries = self.entries.lock();
        Some(entries.iter().rfind(|entry| entry.client == client)?.t0)
    }
}
