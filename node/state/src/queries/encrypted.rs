//! Scans the values of each [`EncryptedKind`]. The scan is paged because a reader that holds the
//! lock blocks writers.

use crate::State;
use crate::rows::StoredOutcome;
use curfew_model::command::SWEEP_ENTRY_MAX;
use curfew_model::domain::{
    CaRing, EncryptedKind, LogIndex, Owner, SealedSecret, Session, SessionStatus, Timestamp,
};
use std::sync::Arc;

/// Maximum rows per page, chosen so that a page's values fit in one log entry.
const SLICE_ROWS_MAX: usize = if cfg!(test) {
    3
} else {
    SWEEP_ENTRY_MAX as usize
};
/// Pages are also limited by row size, because re-encrypting a value rewrites its entire row.
const SLICE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encrypted {
    /// The value's position in the scan order. If a value moves, it always moves to the end.
    pub place: u64,
    pub owner: Owner,
    pub sealed: SealedSecret,
    /// If the value is a credential for an active session, that session's start index.
    pub session: Option<LogIndex>,
}

/// A page of encrypted values of one kind, ordered by slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncryptedSlice {
    /// May be empty even if more pages follow.
    pub values: Vec<Encrypted>,
    /// The slot to resume from. Resuming after the last page returns any values written since.
    pub next: u64,
    pub is_last: bool,
}

impl State {
    /// Returns a page of the encrypted values that are in use at `now`, starting at slot `from`.
    #[must_use]
    pub fn encrypted(&self, kind: EncryptedKind, from: u64, now: Timestamp) -> EncryptedSlice {
        let value = |place, owner, sealed| Encrypted {
            place,
            owner,
            sealed,
            session: None,
        };
        let active = |rev| {
            self.session_by_rev(rev).filter(|session: &Arc<Session>| {
                self.session_status(session, now) == SessionStatus::Active
            })
        };
        match kind {
            EncryptedKind::SigningKey(()) => {
                // Positions in the keyring are not stable, so return all keys in one page.
                let keys = self.keyring().keys.iter();
                let keys = keys.filter(|key| from == 0 && key.signs_or_will());
                let values = keys.map(|key| {
                    let owner = Owner::SigningKey(key.kid.clone());
                    value(0, owner, key.wrapped.clone().into())
                });
                EncryptedSlice {
                    values: values.collect(),
                    next: 1,
                    is_last: true,
                }
            }
            EncryptedKind::CaKey(()) => {
                let cas = self.cas().filter(|_| from == 0).into_iter();
                let values = cas
                    .flat_map(CaRing::all)
                    .map(|ca| value(0, Owner::CaKey(ca.fingerprint), ca.key.clone()));
                EncryptedSlice {
                    values: values.collect(),
                    next: 1,
                    is_last: true,
                }
            }
            EncryptedKind::WebhookSecret(()) => {
                let webhooks = self.webhooks().filter(|_| from == 0);
                let values = webhooks.flat_map(|webhook| {
                    let all = webhook.secrets_at(now).chain(&webhook.headers.values);
                    all.map(|sealed| {
                        let owner = Owner::WebhookSecret(webhook.name.clone());
                        value(webhook.index, owner, sealed.clone())
                    })
                });
                EncryptedSlice {
                    values: values.collect(),
                    next: 1,
                    is_last: true,
                }
            }
            EncryptedKind::SessionKey(()) => {
                let rows = self.tables.data.range(from..).map(|data| {
                    let found = data.name.and_then(|name| {
                        let session = active(data.rev)?;
                        Some(Encrypted {
                            session: Some(session.rev),
                            ..value(data.rev, Owner::SessionKey(session.token), name)
                        })
                    });
                    (data.rev, data.data.0.len(), found)
                });
                slice(from, rows)
            }
            EncryptedKind::PlainKey(()) => {
                let rows = self.tables.plain.range(from..).map(|it| {
                    let found = (self.is_current(it, now))
                        .then(|| value(it.id, Owner::PlainKey(it.token), it.name.clone()));
                    (it.id, it.content.value.0.len(), found)
                });
                slice(from, rows)
            }
            EncryptedKind::ShownSecret(()) => {
                // Secrets from before a compromise are never returned again and are being deleted.
                let from = from.max(self.stolen_ended().map_or(0, |ended| ended.index));
                let rows = self.tables.keyed.range(from..).map(|row| {
                    let found = row.sealed.clone().map(|sealed| Encrypted {
                        session: match row.answer {
                            StoredOutcome::Session(rev) => active(rev).map(|_| rev),
                            StoredOutcome::Done(()) | StoredOutcome::Count(_) => None,
                        },
                        ..value(row.index, Owner::ShownSecret((row.scope, row.body)), sealed)
                    });
                    (row.index, 0, found)
                });
                slice(from, rows)
            }
        }
    }

    /// Returns the start index below which session tokens may appear in pruned idempotency records.
    /// Those records still exist in logs and backups.
    #[must_use]
    pub fn shown_tokens_below(&self) -> LogIndex {
        self.floor().shown_tokens_below
    }
}

/// Collects one page from `(slot, row size, value)` tuples.
fn slice(from: u64, rows: impl Iterator<Item = (u64, usize, Option<Encrypted>)>) -> EncryptedSlice {
    let mut slice = EncryptedSlice {
        values: Vec::new(),
        next: from,
        is_last: true,
    };
    let mut all_bytes = 0;
    for (visited, (place, bytes, value)) in rows.enumerate() {
        if visited == SLICE_ROWS_MAX || all_bytes >= SLICE_BYTES_MAX {
            slice.is_last = false;
            break;
        }
        all_bytes += bytes;
        slice.next = place + 1;
        slice.values.extend(value);
    }
    slice
}
