//! One command and its execution context.

use crate::availability::Availability;
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use crate::request::Args;
use curfew_model::domain::{Timestamp, parse_strict_integer};
use curfew_service::error::Problem;
use curfew_service::stored::{StoredSessions, StoredValue};
use futures::{Stream, StreamExt as _, stream};
use std::cell::Cell;
use std::sync::Arc;

/// Maximum concurrent reads per command. Concurrent reads share a barrier.
pub(crate) const BATCH_KEYS_MAX: usize = 256;

/// A command from an authenticated client.
#[derive(Clone, Copy)]
pub(crate) struct CommandCall<'a> {
    pub(crate) store: StoredSessions<'a>,
    pub(crate) connection: &'a ConnectionContext,
    pub(crate) args: Args<'a>,
}

/// The connection state that commands can access.
pub(crate) struct ConnectionContext {
    /// The database chosen with `SELECT`.
    pub(crate) database: Cell<u16>,
    pub(crate) has_used_keys: Cell<bool>,
    pub(crate) availability: Arc<Availability>,
}

pub(crate) type CommandReply = CommandResult<Reply>;

impl<'a> CommandCall<'a> {
    pub(crate) fn new(
        mut store: StoredSessions<'a>,
        connection: &'a ConnectionContext,
        args: Args<'a>,
    ) -> Self {
        store.database = connection.database.get();
        Self {
            store,
            connection,
            args,
        }
    }

    /// Returns an error if clients should use another node.
    pub(crate) fn check_availability(&self) -> CommandResult<()> {
        self.connection.availability.check(self.store.call.service)
    }

    /// Like [`Self::check_availability`], but succeeds on a stopping node that still serves.
    pub(crate) fn check_leader(&self) -> CommandResult<()> {
        self.connection
            .availability
            .check_leader(self.store.call.service)
    }

    /// Returns the cluster time.
    pub(crate) fn now(&self) -> Timestamp {
        self.store.call.now()
    }

    /// Reads all of the command's keys concurrently, without adding them to the connection's recent
    /// reads.
    pub(crate) fn read_all_keys(&self) -> impl Stream<Item = Result<Option<StoredValue>, Problem>> {
        let mut store = self.store;
        store.recent_reads = None;
        stream::iter(self.args.iter_from(1))
            .map(move |key| store.get(key))
            .buffered(BATCH_KEYS_MAX)
    }

    /// Returns the first argument. The arity has already been checked.
    pub(crate) fn key(&self) -> &'a [u8] {
        self.args.get(1).unwrap_or_default()
    }
}

/// Compares `arg` to `option`, ignoring case.
pub(crate) fn is_option(arg: &[u8], option: &str) -> bool {
    arg.eq_ignore_ascii_case(option.as_bytes())
}

pub(crate) fn parse_integer(arg: &[u8]) -> CommandResult<i64> {
    parse_strict_integer(arg).ok_or(CommandError::NOT_AN_INTEGER)
}
