//! One command and its execution context.

use crate::availability::Availability;
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use crate::request::Words;
use curfew_model::domain::{Timestamp, exact_integer};
use curfew_service::error::Problem;
use curfew_service::stored::{StoredSessions, StoredValue};
use futures::{Stream, StreamExt as _, stream};
use std::cell::Cell;
use std::sync::Arc;

/// How many sessions of one command are read at the same time. They share barriers.
pub(crate) const TOGETHER_MAX: usize = 256;

/// A command of a client whose API key is valid.
#[derive(Clone, Copy)]
pub(crate) struct CommandCall<'a> {
    pub(crate) store: StoredSessions<'a>,
    pub(crate) connection: &'a ConnectionFacts,
    pub(crate) words: Words<'a>,
}

/// What commands know about their connection.
pub(crate) struct ConnectionFacts {
    /// The number of the last `SELECT`.
    pub(crate) database: Cell<u16>,
    pub(crate) availability: Arc<Availability>,
}

/// A command's reply or error.
pub(crate) type CommandReply = CommandResult<Reply>;

impl<'a> CommandCall<'a> {
    pub(crate) fn new(
        mut store: StoredSessions<'a>,
        connection: &'a ConnectionFacts,
        words: Words<'a>,
    ) -> Self {
        store.database = connection.database.get();
        Self {
            store,
            connection,
            words,
        }
    }

    /// Says why clients should use another node, if they should.
    pub(crate) fn check_availability(&self) -> CommandResult<()> {
        self.connection.availability.check(self.store.call.service)
    }

    /// Cluster time.
    pub(crate) fn now(&self) -> Timestamp {
        self.store.call.now()
    }

    /// Reads the sessions of all words after the name at the same time. Single reads are remembered
    /// for the connection, and these are not.
    pub(crate) fn find_all(&self) -> impl Stream<Item = Result<Option<StoredValue>, Problem>> {
        let mut store = self.store;
        store.read = None;
        stream::iter(self.words.from(1))
            .map(move |key| store.get(key))
            .buffered(TOGETHER_MAX)
    }

    /// The key of the session. The number of words was checked before.
    pub(crate) fn key(&self) -> &'a [u8] {
        self.words.get(1).unwrap_or_default()
    }
}

/// Whether a word is this option. Clients write options in either case.
pub(crate) fn is_option(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

/// The number in a word.
pub(crate) fn integer(word: &[u8]) -> CommandResult<i64> {
    exact_integer(word).ok_or(CommandError::NO_INTEGER)
}
