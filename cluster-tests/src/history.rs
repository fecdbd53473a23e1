//! Records what the clients observed, one line per operation, with timestamps from a single clock.
//! [`crate::check`] validates this history.

use crate::secrets::SeenSecrets;
use serde::Serialize;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// How an operation ended, as its client saw it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum OperationOutcome {
    /// A write that was acknowledged.
    Done {
        /// The log index of the write.
        index: u64,
    },
    /// A revocation with `confirm=everywhere` that was acknowledged.
    Everywhere {
        /// The log index of the revocation.
        index: u64,
    },
    /// A write that was acknowledged without its log index, as `redis` does.
    Acknowledged,
    /// A read that found the session active.
    Accepted,
    /// A write that was definitely not applied, or a read that rejected the session.
    Refused {
        /// The code of the problem document.
        code: String,
    },
    /// The outcome is unknown: status 504, a timeout or a broken connection.
    Unknown,
}

/// What the client requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Operation {
    /// Start a session.
    Start {
        /// The user of the session.
        user: String,
        /// The id of the new session. It is known only if the start was acknowledged.
        session: Option<String>,
    },
    /// Authenticate, or another read that says whether the session is active.
    Read {
        /// The id of the session.
        session: String,
        /// Whether the read level was `strict`.
        strict: bool,
    },
    /// A strict read of all sessions of a user, the ended ones too.
    List {
        /// The user.
        user: String,
        /// The ids of the sessions.
        sessions: Vec<String>,
    },
    /// Replace the value of a stored session.
    Save {
        /// The id of the session.
        session: String,
        /// The number in the value. No other save has it.
        save: u64,
    },
    /// A strict read that got the value of a stored session.
    Load {
        /// The id of the session.
        session: String,
        /// The number in the value.
        save: u64,
    },
    /// End one session.
    RevokeSession {
        /// The id of the session.
        session: String,
    },
    /// End all sessions of a user, or all but one.
    RevokeUser {
        /// The user whose sessions end.
        user: String,
        /// The id of the session that stays active.
        except: Option<String>,
    },
    /// End the sessions of all users that started before a moment.
    RevokeBefore {
        /// Only sessions that started before this log index end.
        below: u64,
    },
}

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HistoryLine {
    /// The name of the client.
    pub client: String,
    /// The node that was asked. A number above [`crate::load::tries::NOT_A_NODE`] is a verifier.
    pub node: u64,
    /// What the client requested.
    pub operation: Operation,
    /// When the request began, microseconds of `CLOCK_MONOTONIC`.
    pub t0: u64,
    /// When the response had arrived, or the client gave up; same clock.
    pub t1: u64,
    /// How the operation ended.
    pub ending: OperationOutcome,
}

impl HistoryLine {
    /// Whether it is a write that was acknowledged.
    #[must_use]
    pub fn is_acknowledged(&self) -> bool {
        matches!(
            self.ending,
            OperationOutcome::Done { .. }
                | OperationOutcome::Everywhere { .. }
                | OperationOutcome::Acknowledged
        )
    }
}

impl fmt::Display for HistoryLine {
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
    lines: Arc<Mutex<Vec<HistoryLine>>>,
    /// The secrets that the clients sent or received. They must not be in any log or data
    /// directory.
    pub secrets: SeenSecrets,
}

impl Recorder {
    /// Adds a line.
    pub fn add(&self, line: HistoryLine) {
        self.lines
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(line);
    }

    /// All lines so far, sorted by the start of the request.
    #[must_use]
    pub fn lines(&self) -> Vec<HistoryLine> {
        let mut lines = self
            .lines
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        lines.sort_by_key(|it| it.t0);
        lines
    }

    /// When the last recorded operation of a client began.
    #[must_use]
    pub fn last_began_us(&self, client: &str) -> Option<u64> {
        let lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        Some(lines.iter().rfind(|it| it.client == client)?.t0)
    }
}
