//! Finds the values of each [`EncryptedKind`]. It works in slices because a reader that holds the
//! lock blocks writers.

use crate::State;
use crate::rows::StoredOutcome;
use curfew_model::command::SWEEP_ENTRY_MAX;
use curfew_model::domain::{
    CaRing, EncryptedKind, LogIndex, Owner, SealedSecret, Session, SessionStatus, Timestamp,
};
use std::sync::Arc;

/// How many rows one slice has at most. So its values fit into one entry.
const SLICE_ROWS_MAX: usize = if cfg!(test) {
    3
} else {
    SWEEP_ENTRY_MAX as usize
};
/// A slice ends when its rows have this many bytes. A changed value is written with its whole row.
const SLICE_BYTES_MAX: usize = 1 << 20;

/// An encrypted value in the state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encrypted {
    /// Its place among the values of its kind. A value moves only to a place after all others.
    pub place: u64,
    /// What it belongs to.
    pub owner: Owner,
    /// The value.
    pub sealed: SealedSecret,
    /// The start index of the active session whose credential it is.
    pub session: Option<LogIndex>,
}

/// Some values of one kind, in the order of their places.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncryptedSlice {
    /// The values. A slice before the last may have none.
    pub values: Vec<Encrypted>,
    /// The place at which to continue. After the last slice, later writes begin there.
    pub next: u64,
    /// Whether the slice reaches the end.
    pub is_last: bool,
}

impl State {
    /// The next values of a kind that are still in use at `now`, from a place on.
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
                // The places in the keyring change, so all keys are in one slice.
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

    /// Sessions below this start index may have a token that a response has shown for an
    /// `Idempotency-Key`. The state has forgotten these responses, but logs and backups have them.
    #[must_use]
    pub fn shown_tokens_below(&self) -> LogIndex {
        self.floor().shown_tokens_below
    }
}

/// Takes one slice of the rows. Each has a place, a number of bytes, and perhaps a value.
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
