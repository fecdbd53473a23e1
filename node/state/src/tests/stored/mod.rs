//! Stored sessions.

mod early_ends;
pub(crate) mod found_later;
mod growth;
mod late_writes;
pub(crate) mod own_keys;
mod plain;
mod quarantine;
mod room;
pub(crate) mod transactions;
