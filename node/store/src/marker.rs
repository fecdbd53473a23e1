//! The marker: a small file outside the databases that records what this disk is known to contain.
//!
//! It holds the last vote, and a log position that was both committed and durable on this disk. It
//! is written after the database is synced, so if the log ends before that position or the
//! database's vote is older, the disk has lost data. Writing the marker allocates no space, because
//! a node must be able to vote even on a full disk.
//!
//! 65 bytes, big-endian: `"CURFMARK"`, version u16, store uuid (16), vote present u8, term u64,
//! node u64, committed u8, index present u8, log position (16), crc32c u32 of all bytes before it.

use super::disk;
use super::entry::{LogPos, Vote};
use super::error::{OpenError, StoreError};
use super::fields::FieldReader;
use curfew_model::domain::StoreUuid;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

const MAGIC: &[u8; 8] = b"CURFMARK";
const VERSION: u16 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Promise {
    /// The last vote that this node has saved.
    pub(crate) vote: Option<Vote>,
    /// A position that was committed, and durable on this disk.
    pub(crate) committed: Option<LogPos>,
}

pub(crate) struct Marker {
    path: PathBuf,
    store: StoreUuid,
    promise: Mutex<Promise>,
}

impl Marker {
    /// Writes the marker of a new store.
    pub(crate) fn create(path: PathBuf, store: StoreUuid) -> io::Result<()> {
        disk::replace(&path, &encode(store, &Promise::default()))
    }

    /// Reads the marker of an existing store.
    pub(crate) fn open(path: PathBuf, store: StoreUuid) -> Result<Self, OpenError> {
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(OpenError::forgot(&path, "the file is missing"));
            }
            Err(error) => return Err(OpenError::failed("read", &path, error)),
        };
        let (owner, promise) = decode(&bytes)
            .ok_or_else(|| OpenError::damaged(&path, "its checksum or layout is invalid"))?;
        if owner != store {
            return Err(OpenError::damaged(
                &path,
                format!("it belongs to the store {owner}, not to {store}"),
            ));
        }
        // This can fail on a full disk, in which case the next write creates the spare file.
        let _ = disk::keep_spare(&path, &bytes);
        Ok(Self {
            path,
            store,
            promise: Mutex::new(promise),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn promise(&self) -> Promise {
        *self.lock()
    }

    /// Persists the vote if it has changed.
    pub(crate) fn promise_vote(&self, vote: Vote) -> Result<(), StoreError> {
        self.update(|promise| promise.vote = Some(vote))
    }

    /// Persists the committed position if it is newer than the stored one.
    pub(crate) fn promise_committed(&self, committed: LogPos) -> Result<(), StoreError> {
        self.update(|promise| {
            if promise
                .committed
                .is_none_or(|known| known.index < committed.index)
            {
                promise.committed = Some(committed);
            }
        })
    }

    fn update(&self, change: impl FnOnce(&mut Promise)) -> Result<(), StoreError> {
        let mut kept = self.lock();
        let mut promise = *kept;
        change(&mut promise);
        if promise == *kept {
            return Ok(());
        }
        disk::replace_with_spare(&self.path, &encode(self.store, &promise))
            .map_err(|error| StoreError::failed("write", &self.path, error))?;
        *kept = promise;
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Promise> {
        self.promise.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn encode(store: StoreUuid, promise: &Promise) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(65);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.extend_from_slice(&store.0);
    bytes.push(u8::from(promise.vote.is_some()));
    bytes.extend_from_slice(&promise.vote.unwrap_or_default().to_bytes());
    bytes.push(u8::from(promise.committed.is_some()));
    bytes.extend_from_slice(&promise.committed.unwrap_or_default().to_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_be_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<(StoreUuid, Promise)> {
    let (guarded, crc) = bytes.split_at_checked(bytes.len().checked_sub(4)?)?;
    if FieldReader(crc).u32()? != crc32c::crc32c(guarded) {
        return None;
    }
    let mut fields = FieldReader(guarded);
    if fields.bytes(MAGIC.len())? != MAGIC || fields.u16()? != VERSION {
        return None;
    }
    let store = StoreUuid(fields.array()?);
    let (voted, vote) = (fields.flag()?, Vote::take(&mut fields)?);
    let (promised, committed) = (fields.flag()?, LogPos::take(&mut fields)?);
    fields.end()?;
    Some((
        store,
        Promise {
            vote: voted.then_some(vote),
            committed: promised.then_some(committed),
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::super::fields::hex;
    use super::*;
    use proptest::prelude::*;

    const STORE: StoreUuid = StoreUuid([7; 16]);

    #[test]
    fn marker_encoding_is_stable() {
        let promise = Promise {
            vote: Some(Vote {
                term: 4,
                node: 2,
                committed: false,
            }),
            committed: Some(LogPos { term: 3, index: 99 }),
        };
        assert_eq!(
            hex(&encode(STORE, &promise)),
            "435552464d41524b00010707070707070707070707070707070701000000000000000400000000000000020001000000000000000300000000000000633ee975b7"
        );
    }

    #[test]
    fn promise_only_grows_and_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        Marker::create(path.clone(), STORE).unwrap();
        let marker = Marker::open(path.clone(), STORE).unwrap();
        let vote = Vote {
            term: 2,
            node: 3,
            committed: true,
        };
        let at = |index| LogPos { term: 1, index };
        marker.promise_vote(vote).unwrap();
        marker.promise_committed(at(9)).unwrap();
        marker.promise_committed(at(5)).unwrap();
        assert_eq!(
            Marker::open(path.clone(), STORE).unwrap().promise(),
            Promise {
                vote: Some(vote),
                committed: Some(at(9))
            }
        );
        assert!(
            matches!(
                Marker::open(path, StoreUuid([8; 16])),
                Err(OpenError::Damaged { .. })
            ),
            "the marker of another store was taken"
        );
    }

    proptest! {
        #[test]
        fn marker_with_a_flipped_bit_is_not_decoded(term: u64, node: u64, committed: bool, index: Option<u64>, bit: prop::sample::Index) {
            let promise = Promise { vote: Some(Vote { term, node, committed }), committed: index.map(|index| LogPos { term, index }) };
            let mut bytes = encode(STORE, &promise);
            prop_assert_eq!(decode(&bytes), Some((STORE, promise)));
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
