//! Stored sessions, whose keys the application chooses. The `redis` listener and imports use them.
//!
//! Every read waits for a barrier, so that a page load sees what the previous one wrote, regardless
//! of the node. A write that changes nothing needs no log entry. The state machine decides
//! everything else (`state/src/apply/stored/session.rs`).
//!
//! Every operation first checks whether its key is a non-session key (`non_session.rs`).

#![forbid(unsafe_code)]

mod classify;
mod expiry;
mod handle;
mod hash;
mod import;
mod key_conversion;
mod list;
mod non_session;
mod read;
mod reindex;
mod remove;
mod rename;
mod requests;
mod store;
pub mod survey;
mod transaction;
mod transaction_draft;
mod value_reader;
mod write;

pub use handle::{Lifetime, StoredSessions};
pub use import::{ImportOutcome, ImportRun, ImportedValue};
pub use list::ListedKey;
pub use reindex::reindex_while_leading;
pub use requests::recent_reads::RecentReads;
pub use store::Store;
pub use transaction::{Unwatched, WatchedKeys};
pub use transaction_draft::StoredValue;
pub use write::Condition;
