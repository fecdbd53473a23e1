//! Adapts the store's log to openraft's log storage interface.

use super::contradiction::Contradiction;
use super::types::{
    BATCH_BYTES_MAX, Engine, from_entry, from_vote, io_error, log_id, pos, to_entry, to_vote,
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
    contradiction: Contradiction,
}

impl LogStorage {
    pub(crate) fn new(log: Log, contradiction: Contradiction) -> Self {
        Self { log, contradiction }
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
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

impl RaftLogReader<Engine> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<Engine>>, io::Error> {
        let entries = self.log.read(half_open(&range)).await.map_err(io_error)?;
        entries
            .into_iter()
            .map(|entry| from_entry(entry).map_err(io_error))
            .collect()
    }

    /// Reads the entries in batches, because a node that is catching up may have gigabytes to
    /// apply.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<EntryOf<Engine>, io::Error>> + Send {
        let pieces = stream::try_unfold(
            (self.log.clone(), half_open(&range)),
            |(log, range)| async move {
                if range.is_empty() {
                    return Ok(None);
                }
                let entries = log
                    .read_some(range.clone(), BATCH_BYTES_MAX)
                    .await
                    .map_err(io_error)?;
                let next = entries
                    .last()
                    .map(|last| (log, last.at.index.saturating_add(1)..range.end));
                let entries = entries
                    .into_iter()
                    .map(|entry| from_entry(entry).map_err(io_error));
                Ok::<_, io::Error>(next.map(|next| (stream::iter(entries), next)))
            },
        );
        pieces.try_flatten()
    }

    /// Returns at least one entry, stopping once the total size reaches [`BATCH_BYTES_MAX`].
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<EntryOf<Engine>>, io::Error> {
        let entries = self.log.read_some(start..end, BATCH_BYTES_MAX).await;
        entries
            .map_err(io_error)?
            .into_iter()
            .map(|entry| from_entry(entry).map_err(io_error))
            .collect()
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<Engine>>, io::Error> {
        Ok(self.log.vote().map(from_vote))
    }
}

impl RaftLogStorage<Engine> for LogStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Engine>, io::Error> {
        let bounds = self.log.state();
        let last_purged_log_id = bounds.last_purged.map(log_id);
        Ok(LogState {
            last_purged_log_id,
            last_log_id: bounds.last.map(log_id).or(last_purged_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Engine>) -> Result<(), io::Error> {
        debug_assert!(
            self.log
                .vote()
                .map(from_vote)
                .is_none_or(|last| last <= *vote),
            "the vote {vote} goes back, or is a second one in its term (G1)"
        );
        self.log.save_vote(to_vote(vote)).await.map_err(io_error)
    }

    async fn save_committed(
        &mut self,
        committed: Option<LogIdOf<Engine>>,
    ) -> Result<(), io::Error> {
        self.log.save_committed(committed.as_ref().map(pos));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogIdOf<Engine>>, io::Error> {
        Ok(self.log.committed().map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Engine>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<Engine>> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<_> = entries.into_iter().map(to_entry).collect();
        debug_assert!(
            (self
                .log
                .state()
                .last
                .iter()
                .chain(entries.iter().map(|entry| &entry.at)))
            .is_sorted(),
            "the terms of the log go back"
        );
        self.log
            .append(entries, move |done| {
                callback.io_completed(done.map_err(io_error))
            })
            .await
            .map_err(io_error)
    }

    /// Never removes a committed entry, because applying an entry cannot be undone.
    async fn truncate_after(&mut self, last: Option<LogIdOf<Engine>>) -> Result<(), io::Error> {
        let keeps = last.as_ref().map_or(0, |last| pos(last).index);
        let committed = self
            .log
            .promised()
            .map_or(0, |promised| promised.index)
            .max(self.contradiction.applied());
        if committed > keeps {
            let what = format!(
                "the leader's log has other entries after {keeps}, but entries up to {committed} were committed"
            );
            self.contradiction.found(&what);
            return Err(io_error(what));
        }
        self.log
            .truncate_after(last.as_ref().map(pos))
            .await
            .map_err(io_error)
    }

    async fn purge(&mut self, upto: LogIdOf<Engine>) -> Result<(), io::Error> {
        self.log.purge(pos(&upto)).await.map_err(io_error)
    }
}
