//! Receives what the leader replicates: log entries and snapshots. The module `network` sends them.

use super::local::Local;
use super::network::snapshot_step_ms;
use super::wire::{
    Append, Appended, Frames, SnapshotAnswer, SnapshotChunk, SnapshotOffer, WireError, receive,
    send, within,
};
use crate::machine;
use crate::raft::engine::types::{
    Engine, from_entry, from_vote, log_id, pos, snapshot_meta, to_vote,
};
use bytes::{Bytes, BytesMut};
use curfew_model::codec;
use futures::{SinkExt, StreamExt};
use openraft::Snapshot;
use openraft::raft::{AppendEntriesRequest, StreamAppendError};

/// A node with less free space accepts no more entries, bytes. A store that cannot write ends the
/// process, and votes need some space too.
const APPEND_ROOM_BYTES: u64 = 4 << 20;

/// Gives the appends of the leader to openraft, and sends the responses in the same order.
pub(crate) async fn appends(local: &Local, frames: Frames) -> Result<(), WireError> {
    let Some(raft) = local.raft() else {
        return Ok(());
    };
    let (mut sink, source) = frames.split();
    let disk = local.store.health.clone();
    let requests = source.scan((), move |(), frame: Result<BytesMut, std::io::Error>| {
        let appended = frame
            .ok()
            .and_then(|frame| codec::decode::<Append>(&frame).ok());
        // Without enough space, end the connection: the leader tries again later. Heartbeats have a
        // connection of their own.
        std::future::ready(
            appended
                .filter(|append| has_room_for(append, disk.free_space()))
                .and_then(append),
        )
    });
    let mut answers = std::pin::pin!(raft.stream_append(requests));
    while let Some(answer) = answers.next().await {
        let Ok(answer) = answer else { return Ok(()) };
        let appended = match answer {
            Ok(upto) => Appended::Upto(upto.as_ref().map(pos)),
            Err(StreamAppendError::Conflict(at)) => Appended::Conflict(pos(&at)),
            Err(StreamAppendError::HigherVote(vote)) => Appended::HigherVote(to_vote(&vote)),
        };
        sink.send(Bytes::from(codec::encode(&appended))).await?;
    }
    Ok(())
}

fn has_room_for(append: &Append, free_bytes: u64) -> bool {
    append.entries.is_empty() || free_bytes >= APPEND_ROOM_BYTES
}

fn append(append: Append) -> Option<AppendEntriesRequest<Engine>> {
    let entries = append
        .entries
        .into_iter()
        .map(from_entry)
        .collect::<Result<Vec<_>, _>>()
        .ok()?;
    Some(AppendEntriesRequest {
        vote: from_vote(append.vote),
        prev_log_id: append.prev.map(log_id),
        entries,
        leader_commit: append.committed.map(log_id),
    })
}

/// Receives one snapshot and installs it.
pub(crate) async fn snapshot(local: &Local, mut frames: Frames) -> Result<(), WireError> {
    let offer: SnapshotOffer = within(snapshot_step_ms(0), receive(&mut frames)).await?;
    match take_snapshot(local, &mut frames, &offer).await {
        Ok(answer) => send(&mut frames, &answer).await,
        Err(error) => {
            local.warn_of_peer("", &error.to_string(), "a snapshot was not installed");
            send(&mut frames, &SnapshotAnswer::Failed(error.to_string())).await
        }
    }
}

async fn take_snapshot(
    local: &Local,
    frames: &mut Frames,
    offer: &SnapshotOffer,
) -> Result<SnapshotAnswer, WireError> {
    let refused = |error: &dyn std::fmt::Display| WireError::Refused(error.to_string());
    let Some(raft) = local.raft() else {
        return Err(WireError::Closed);
    };
    let index = offer.meta.last.map_or(0, |last| last.index);
    let mut receiving = local
        .store
        .snapshots
        .receive(&format!("{index}"))
        .map_err(|error| refused(&error))?;
    loop {
        send(frames, &SnapshotAnswer::More(())).await?;
        // Without this timeout, a sender that crashes silently would leave an unfinished snapshot
        // behind forever.
        let chunk: SnapshotChunk = within(snapshot_step_ms(offer.bytes), receive(frames)).await?;
        let last = chunk.last;
        let written = machine::spawn_blocking(move || {
            receiving
                .write_at(chunk.offset, &chunk.bytes)
                .map(|()| receiving)
        })
        .await;
        receiving = written
            .map_err(|error| refused(&error))?
            .map_err(|error| refused(&error))?;
        if last {
            break;
        }
    }
    let finished = machine::spawn_blocking(move || receiving.finish()).await;
    let file = finished
        .map_err(|error| refused(&error))?
        .map_err(|error| refused(&error))?;
    let meta = snapshot_meta(file.meta()).map_err(|error| refused(&error))?;
    let installed = raft
        .install_full_snapshot(
            from_vote(offer.vote),
            Snapshot {
                meta,
                snapshot: file,
            },
        )
        .await;
    let response = installed.map_err(|error| refused(&error))?;
    Ok(SnapshotAnswer::Installed(to_vote(&response.vote)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_store::{LogEntry, LogPos, Payload, Vote};

    #[test]
    fn full_disk_takes_heartbeats_only() {
        let heartbeat = Append {
            vote: Vote {
                term: 1,
                node: 1,
                committed: true,
            },
            prev: None,
            entries: vec![],
            committed: None,
        };
        let entry = LogEntry {
            at: LogPos { term: 1, index: 1 },
            payload: Payload::Blank,
        };
        let entries = Append {
            entries: vec![entry],
            ..heartbeat.clone()
        };
        assert!(has_room_for(&heartbeat, 0) && !has_room_for(&entries, APPEND_ROOM_BYTES - 1));
        assert!(has_room_for(&entries, APPEND_ROOM_BYTES));
    }
}
