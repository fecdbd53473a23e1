//! Adapts the store's log to openraft's log storage interface.

use super::consistency::ConsistencyGuard;
use super::types::{
    BATCH_BYTES_MAX, TypeConfig, io_error, to_log_id, to_log_pos, to_raft_entry, to_raft_vote,
    to_store_entry, to_store_vote,
};
use curfew_store::Log;
use futures::{Stream, TryStreamExt as _, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

#[derive(Clone)]
pub(crate) struct LogStorage {
    log: Log,
    consistency: ConsistencyGuard,
}

impl LogStorage {
    pub(crate) fn new(log: Log, consistency: ConsistencyGuard) -> Self {
        Self { log, consistency }
    }
}

fn to_half_open_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        let entries = self
            .log
            .read(to_half_open_range(&range))
            .await
            .map_err(io_error)?;
        entries
            .into_iter()
            .map(|entry| to_raft_entry(entry).map_err(io_error))
            .collect()
    }

    /// Reads the entries in batches, because a node that is catching up may have gigabytes to
    /// apply.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<EntryOf<TypeConfig>, io::Error>> + Send {
        let batches = stream::try_unfold(
            (self.log.clone(), to_half_open_range(&range)),
            |(log, range)| async move {
                if range.is_empty() {
                    return Ok(None);
                }
                let entries = log
                    .read_limited(range.clone(), BATCH_BYTES_MAX)
                    .await
                    .map_err(io_error)?;
                let next = entries
                    .last()
                    .map(|last| (log, last.pos.index.saturating_add(1)..range.end));
                let entries = entries
                    .into_iter()
                    .map(|entry| to_raft_entry(entry).map_err(io_error));
                Ok::<_, io::Error>(next.map(|next| (stream::iter(entries), next)))
            },
        );
        batches.try_flatten()
    }

    /// Returns at least one entry, stopping once the total size reaches [`BATCH_BYTES_MAX`].
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        let entries = self.log.read_limited(start..end, BATCH_BYTES_MAX).await;
        entries
            .map_err(io_error)?
            .into_iter()
            .map(|entry| to_raft_entry(entry).map_err(io_error))
            .collect()
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<TypeConfig>>, io::Error> {
        Ok(self.log.vote().map(to_raft_vote))
    }
}

impl RaftLogStorage<TypeConfig> for LogStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let bounds = self.log.bounds();
        let last_purged_log_id = bounds.last_purged.map(to_log_id);
        Ok(LogState {
            last_purged_log_id,
            last_log_id: bounds.last.map(to_log_id).or(last_purged_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> Result<(), io::Error> {
        debug_assert!(
            self.log
                .vote()
                .map(to_raft_vote)
                .is_none_or(|last| last <= *vote),
            "the vote {vote} goes back, or is a second one in its term (G1)"
        );
        self.log
            .save_vote(to_store_vote(vote))
            .await
            .map_err(io_error)
    }

    async fn save_committed(
        &mut self,
        committed: Option<LogIdOf<TypeConfig>>,
    ) -> Result<(), io::Error> {
        self.log.save_committed(committed.as_ref().map(to_log_pos));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<TypeConfig>>, io::Error> {
        Ok(self.log.committed().map(to_log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<_> = entries.into_iter().map(to_store_entry).collect();
        debug_assert!(
            (self
                .log
                .bounds()
                .last
                .iter()
                .chain(entries.iter().map(|entry| &entry.pos)))
            .is_sorted(),
            "the terms of the log go back"
        );
        self.log
            .append(entries, move |result| {
                callback.io_completed(result.map_err(io_error))
            })
            .await
            .map_err(io_error)
    }

    /// Never removes a committed entry, because applying an entry cannot be undone.
    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> Result<(), io::Error> {
        let last_retained = last.as_ref().map_or(0, |last| to_log_pos(last).index);
        let committed = self
            .log
            .durable_committed()
            .map_or(0, |committed| committed.index)
            .max(self.consistency.last_applied());
        if committed > last_retained {
            let evidence = format!(
                "the leader's log has other entries after {last_retained}, but entries up to {committed} were committed"
            );
            self.consistency.report_rollback(&evidence);
            return Err(io_error(evidence));
        }
        self.log
            .truncate_after(last.as_ref().map(to_log_pos))
            .await
            .map_err(io_error)
    }

    async fn purge(&mut self, upto: LogIdOf<TypeConfig>) -> Result<(), io::Error> {
        self.log.purge(to_log_pos(&upto)).await.map_err(io_error)
    }
}
