//! The marker: a small file outside the databases that records what this disk is known to contain.
//!
//! It holds the last vote, and a log position that was both committed and durable on this disk. It
//! is written after the database is synced, so if the log ends before that position or the
//! database's vote is older, the disk has lost data. Writing the marker allocates no space, because
//! a node must be able to vote even on a full disk.
//!
//! 65 bytes, big-endian: `"CURFMARK"`, version u16, store uuid (16), vote present u8, term u64,
//! node u64, committed u8, index present u8, log position (16), crc32c u32 of all bytes before it.

use super::codec::FieldReader;
use super::disk;
use super::entry::{LogPos, Vote};
use super::error::{OpenError, StoreError};
use curfew_model::domain::StoreUuid;
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};

const MAGIC: &[u8; 8] = b"CURFMARK";
const VERSION: u16 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct MarkerData {
    /// The last vote that this node has saved.
    pub(crate) vote: Option<Vote>,
    /// A position that was committed, and durable on this disk.
    pub(crate) committed: Option<LogPos>,
}

pub(crate) struct Marker {
    path: PathBuf,
    store_id: StoreUuid,
    data: Mutex<MarkerData>,
}

impl Marker {
    /// Writes the marker of a new store.
    pub(crate) fn create(path: PathBuf, store_id: StoreUuid) -> io::Result<()> {
        disk::replace(&path, &encode(store_id, &MarkerData::default()))
    }

    /// Reads the marker of an existing store.
    pub(crate) fn open(path: PathBuf, store_id: StoreUuid) -> Result<Self, OpenError> {
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(OpenError::data_lost(&path, "the file is missing"));
            }
            Err(error) => return Err(OpenError::io("read", &path, error)),
        };
        let (owner, data) = decode(&bytes)
            .ok_or_else(|| OpenError::damaged(&path, "its checksum or layout is invalid"))?;
        if owner != store_id {
            return Err(OpenError::damaged(
                &path,
                format!("it belongs to the store {owner}, not to {store_id}"),
            ));
        }
        // This can fail on a full disk, in which case the next write creates the spare file.
        let _ = disk::ensure_spare(&path, &bytes);
        Ok(Self {
            path,
            store_id,
            data: Mutex::new(data),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn data(&self) -> MarkerData {
        *self.data.lock()
    }

    /// Persists the vote if it has changed.
    pub(crate) fn save_vote(&self, vote: Vote) -> Result<(), StoreError> {
        self.update(|data| data.vote = Some(vote))
    }

    /// Persists the committed position if it is newer than the stored one.
    pub(crate) fn save_committed(&self, committed: LogPos) -> Result<(), StoreError> {
        self.update(|data| {
            if data
                .committed
                .is_none_or(|current| current.index < committed.index)
            {
                data.committed = Some(committed);
            }
        })
    }

    fn update(&self, change: impl FnOnce(&mut MarkerData)) -> Result<(), StoreError> {
        let mut current = self.data.lock();
        let mut data = *current;
        change(&mut data);
        if data == *current {
            return Ok(());
        }
        disk::replace_with_spare(&self.path, &encode(self.store_id, &data))
            .map_err(|error| StoreError::io("write", &self.path, error))?;
        *current = data;
        Ok(())
    }
}

fn encode(store_id: StoreUuid, data: &MarkerData) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(65);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.extend_from_slice(&store_id.0);
    bytes.push(u8::from(data.vote.is_some()));
    bytes.extend_from_slice(&data.vote.unwrap_or_default().to_bytes());
    bytes.push(u8::from(data.committed.is_some()));
    bytes.extend_from_slice(&data.committed.unwrap_or_default().to_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_be_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<(StoreUuid, MarkerData)> {
    let (body, crc) = bytes.split_at_checked(bytes.len().checked_sub(4)?)?;
    if FieldReader(crc).u32()? != crc32c::crc32c(body) {
        return None;
    }
    let mut reader = FieldReader(body);
    if reader.bytes(MAGIC.len())? != MAGIC || reader.u16()? != VERSION {
        return None;
    }
    let store_id = StoreUuid(reader.array()?);
    let has_vote = reader.flag()?;
    let vote = Vote::read_from(&mut reader)?;
    let has_committed = reader.flag()?;
    let committed = LogPos::read_from(&mut reader)?;
    reader.expect_end()?;
    Some((
        store_id,
        MarkerData {
            vote: has_vote.then_some(vote),
            committed: has_committed.then_some(committed),
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::super::codec::hex;
    use super::*;
    use proptest::prelude::*;

    const STORE_ID: StoreUuid = StoreUuid([7; 16]);

    #[test]
    fn marker_encoding_is_stable() {
        let data = MarkerData {
            vote: Some(Vote {
                term: 4,
                node: 2,
                committed: false,
            }),
            committed: Some(LogPos { term: 3, index: 99 }),
        };
        assert_eq!(
            hex(&encode(STORE_ID, &data)),
            "435552464d41524b00010707070707070707070707070707070701000000000000000400000000000000020001000000000000000300000000000000633ee975b7"
        );
    }

    #[test]
    fn marker_persists_vote_and_highest_committed_position() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        Marker::create(path.clone(), STORE_ID).unwrap();
        let marker = Marker::open(path.clone(), STORE_ID).unwrap();
        let vote = Vote {
            term: 2,
            node: 3,
            committed: true,
        };
        let log_pos = |index| LogPos { term: 1, index };
        marker.save_vote(vote).unwrap();
        marker.save_committed(log_pos(9)).unwrap();
        marker.save_committed(log_pos(5)).unwrap();
        assert_eq!(
            Marker::open(path.clone(), STORE_ID).unwrap().data(),
            MarkerData {
                vote: Some(vote),
                committed: Some(log_pos(9))
            }
        );
        assert!(
            matches!(
                Marker::open(path, StoreUuid([8; 16])),
                Err(OpenError::Damaged { .. })
            ),
            "another store's marker was accepted"
        );
    }

    proptest! {
        #[test]
        fn decode_rejects_flipped_bit(term: u64, node: u64, committed: bool, index: Option<u64>, bit: prop::sample::Index) {
            let data = MarkerData { vote: Some(Vote { term, node, committed }), committed: index.map(|index| LogPos { term, index }) };
            let mut bytes = encode(STORE_ID, &data);
            prop_assert_eq!(decode(&bytes), Some((STORE_ID, data)));
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(decode(&bytes), None);
        }

        #[test]
        fn decoding_never_panics(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }
    }
}
