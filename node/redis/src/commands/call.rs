//! One command and its execution context.

use crate::availability::Availability;
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use crate::request::Args;
use curfew_connection::connections;
use curfew_model::domain::{Timestamp, parse_strict_integer};
use curfew_platform::budget::{Charge, Purpose};
use curfew_service::error::problems;
use curfew_stored::{StoredSessions, StoredValue};
use futures::{Stream, StreamExt as _, stream};
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// Maximum concurrent reads per command. Concurrent reads share a barrier.
pub(crate) const BATCH_KEYS_MAX: usize = 256;
/// The memory of one such read, apart from its value.
const RUNNING_READ_BYTES: usize = 3 << 10;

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
    pub(crate) replies: RefCell<UnsentReplies>,
}

/// The memory of the replies that a connection hasn't sent yet.
pub(crate) struct UnsentReplies {
    bytes: usize,
    charge: Charge,
}

impl UnsentReplies {
    pub(crate) fn new() -> Self {
        Self {
            bytes: 0,
            charge: connections::charge(),
        }
    }

    /// Counts a reply and its encoded copy. Fails if there is no room, unless the command has
    /// changed something.
    pub(crate) fn add(&mut self, bytes: usize, is_repeatable: bool) -> CommandResult<()> {
        let total = self.bytes + 2 * bytes;
        if is_repeatable && !self.charge.try_raise(total, Purpose::Reply) {
            return Err(problems::low_memory().into());
        }
        self.bytes = total;
        self.charge.set(total);
        Ok(())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that only `bytes` of encoded replies are left.
    pub(crate) fn reduce_to(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.charge.set(bytes);
    }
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
    /// reads. `keep` sees each value as soon as it has been read.
    pub(crate) fn read_all_keys<T>(
        &self,
        keep: impl Fn(Option<StoredValue>) -> CommandResult<T> + Copy,
    ) -> impl Stream<Item = CommandResult<T>> {
        let mut store = self.store;
        store.recent_reads = None;
        let mut charge = Charge::default();
        let mut concurrency = self.args.len().min(BATCH_KEYS_MAX);
        while !charge.try_raise(concurrency * RUNNING_READ_BYTES, Purpose::Bulk) {
            concurrency /= 2;
        }
        let read = move |key| {
            // The stream owns the charge until it is dropped.
            let _charge = &charge;
            async move { keep(store.get(key).await?) }
        };
        stream::iter(self.args.iter_from(1))
            .map(read)
            .buffered(concurrency)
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
