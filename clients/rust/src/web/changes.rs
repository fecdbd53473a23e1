//! Tracks which keys a browser has changed in a login, so that a merge can tell them from copies.

use crate::client::SessionInfo;
use crate::client::data::Entries;
use aws_lc_rs::digest::{SHA256, digest};
use std::collections::BTreeSet;

/// The entry with the session ID and the hashes of the most recently changed keys, separated by
/// spaces.
const CHANGES_KEY: &str = "curfew:changes";
pub(super) const CHANGES_MAX: usize = 32;

pub(super) fn short_hash(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    let prefix = hash.as_ref().first_chunk().copied().unwrap_or_default();
    format!("{:08x}", u32::from_be_bytes(prefix))
}

/// Removes the entry, and returns its hashes unless it was inherited from another session.
pub(super) fn take_changes(session: &SessionInfo, entries: &mut Entries) -> Vec<String> {
    let text = entries.remove(CHANGES_KEY).unwrap_or_default();
    let mut words = text.trim_matches('"').split(' ').map(str::to_owned);
    if words.next() == Some(session.session_id.to_string()) {
        words.collect()
    } else {
        Vec::new()
    }
}

pub(super) fn add_changes(session: &SessionInfo, entries: &mut Entries, mut hashes: Vec<String>) {
    hashes.extend(take_changes(session, entries));
    let mut seen = BTreeSet::new();
    hashes.retain(|hash| seen.insert(hash.clone()));
    hashes.truncate(CHANGES_MAX);
    if !hashes.is_empty() {
        let text = format!("\"{} {}\"", session.session_id, hashes.join(" "));
        entries.insert(CHANGES_KEY.to_owned(), text);
    }
}
