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
const PAGE_ROWS_MAX: usize = if cfg!(test) {
    3
} else {
    SWEEP_ENTRY_MAX as usize
};
/// Pages are also limited by row size, because re-encrypting a value rewrites its entire row.
const PAGE_MAX_BYTES: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncryptedValue {
    /// The value's position in the scan order. If a value moves, it always moves to the end.
    pub slot: u64,
    pub owner: Owner,
    pub sealed: SealedSecret,
    /// If the value is a credential for an active session, that session's `rev`.
    pub session: Option<LogIndex>,
}

/// A page of encrypted values of one kind, ordered by slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncryptedPage {
    /// May be empty even if more pages follow.
    pub values: Vec<EncryptedValue>,
    /// The slot to resume from. Resuming after the last page returns any values written since.
    pub next: u64,
    pub is_last: bool,
}

impl State {
    /// Returns a page of the encrypted values that are in use at `now`, starting at slot `from`.
    pub fn encrypted_values(
        &self,
        kind: EncryptedKind,
        from: u64,
        now: Timestamp,
    ) -> EncryptedPage {
        let value = |slot, owner, sealed| EncryptedValue {
            slot,
            owner,
            sealed,
            session: None,
        };
        let find_active = |rev| {
            self.session_by_rev(rev).filter(|session: &Arc<Session>| {
                self.session_status(session, now) == SessionStatus::Active
            })
        };
        match kind {
            EncryptedKind::SigningKey => {
                // Positions in the keyring are not stable, so return all keys in one page.
                let keys = self.keyring().keys.iter();
                let keys = keys.filter(|key| from == 0 && key.is_signing_or_next());
                let values = keys.map(|key| {
                    let owner = Owner::SigningKey(key.kid.clone());
                    value(0, owner, key.wrapped.clone().into())
                });
                EncryptedPage {
                    values: values.collect(),
                    next: 1,
                    is_last: true,
                }
            }
            EncryptedKind::CaKey => {
                let cas = self.ca_ring().filter(|_| from == 0).into_iter();
                let values = cas
                    .flat_map(CaRing::all)
                    .map(|ca| value(0, Owner::CaKey(ca.fingerprint), ca.key.clone()));
                EncryptedPage {
                    values: values.collect(),
                    next: 1,
                    is_last: true,
                }
            }
            EncryptedKind::WebhookSecret => {
                let webhooks = self.webhooks().filter(|_| from == 0);
                let values = webhooks.flat_map(|webhook| {
                    let secrets = webhook.active_secrets(now).chain(&webhook.headers.values);
                    secrets.map(|sealed| {
                        let owner = Owner::WebhookSecret(webhook.name.clone());
                        value(webhook.index, owner, sealed.clone())
                    })
                });
                EncryptedPage {
                    values: values.collect(),
                    next: 1,
                    is_last: true,
                }
            }
            EncryptedKind::SessionKey => {
                let rows = self.tables.data.range(from..).map(|data| {
                    let encrypted = data.name.and_then(|name| {
                        let session = find_active(data.rev)?;
                        Some(EncryptedValue {
                            session: Some(session.rev),
                            ..value(data.rev, Owner::SessionKey(session.token), name)
                        })
                    });
                    (data.rev, data.data.0.len(), encrypted)
                });
                collect_page(from, rows)
            }
            EncryptedKind::PlainKey => {
                let rows = self.tables.non_session.range(from..).map(|row| {
                    let encrypted = (self.is_unexpired(row, now))
                        .then(|| value(row.id, Owner::PlainKey(row.token), row.name.clone()));
                    (row.id, row.content.value.0.len(), encrypted)
                });
                collect_page(from, rows)
            }
            EncryptedKind::ShownSecret => {
                // Secrets from before a compromise are never returned again and are being deleted.
                let from = from.max(
                    self.last_compromise_recovery()
                        .map_or(0, |recovery| recovery.index),
                );
                let rows = self.tables.idempotent_writes.range(from..).map(|row| {
                    let encrypted = row.sealed.clone().map(|sealed| EncryptedValue {
                        session: match row.outcome {
                            StoredOutcome::Session(rev) => find_active(rev).map(|_| rev),
                            StoredOutcome::Done | StoredOutcome::Count(_) => None,
                        },
                        ..value(
                            row.index,
                            Owner::ShownSecret((row.scope, row.body_hash)),
                            sealed,
                        )
                    });
                    (row.index, 0, encrypted)
                });
                collect_page(from, rows)
            }
        }
    }

    /// Returns a bound on `rev`. Sessions below it may have had their token stored in an
    /// idempotency record that has since been deleted. Such records remain in logs and backups.
    pub fn pruned_tokens_below(&self) -> LogIndex {
        self.watermarks().pruned_tokens_below
    }
}

/// Collects one page from `(slot, row size, value)` tuples.
fn collect_page(
    from: u64,
    rows: impl Iterator<Item = (u64, usize, Option<EncryptedValue>)>,
) -> EncryptedPage {
    let mut page = EncryptedPage {
        values: Vec::new(),
        next: from,
        is_last: true,
    };
    let mut total_bytes = 0;
    for (visited, (slot, bytes, value)) in rows.enumerate() {
        if visited == PAGE_ROWS_MAX || total_bytes >= PAGE_MAX_BYTES {
            page.is_last = false;
            break;
        }
        total_bytes += bytes;
        page.next = slot + 1;
        page.values.extend(value);
    }
    page
}
