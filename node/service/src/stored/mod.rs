//! Stored sessions, whose keys the application chooses. The `redis` listener and imports use them.
//!
//! Every read waits for a barrier, so that a page load sees what the previous one wrote, regardless
//! of the node. A write that changes nothing needs no log entry. The state machine decides
//! everything else (`state/src/apply/stored/session.rs`).
//!
//! Every operation first checks whether its key is a non-session key (`non_session.rs`).

mod draft;
mod expiry;
mod handle;
mod hash;
mod import;
mod keys_read;
mod list;
mod move_keys;
mod plain;
mod read;
mod remove;
mod rename;
mod reread;
mod survey;
mod transaction;
mod value;
mod write;

pub use draft::StoredValue;
pub use handle::{Lifetime, StoredSessions};
pub use import::{ImportRun, Imported, ImportedValue};
pub use keys_read::KeysRead;
pub use list::ListedKey;
pub use move_keys::MoveCounts;
pub use reread::reindex_while_leading;
pub use transaction::WatchedKeys;
pub use write::Condition;
