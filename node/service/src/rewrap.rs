//! Iterates over all values encrypted with a cluster secret, to count them or to re-encrypt them
//! with the first secret. Both running nodes and restores use this module.
//!
//! `read` returns the slice that starts at a given position. The state may change between slices,
//! but a value can only move to a position after all others, so a pass that reaches the end has not
//! missed any.
//!
//! If a secret is compromised, `state/src/apply/compromise.rs` also revokes what it exposed.

use curfew_crypto::secret::{SecretRing, hex};
use curfew_model::command::{Reseal, ResealedValue};
use curfew_model::domain::EncryptedKind;
use curfew_platform::random;
use curfew_state::{EncryptedPage, EncryptedValue, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Counts the encrypted values of one kind by the cluster secret that encrypts them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EncryptedCount {
    /// `signing_keys`, `session_keys`, `shown_secrets`, `ca_keys`, `webhook_secrets` or `plain_keys`.
    pub kind: String,
    /// The number of values encrypted with the first cluster secret.
    pub current: u64,
    /// The number of values that a rewrap still has to re-encrypt.
    pub left: u64,
    /// The number of values that none of the cluster secrets can decrypt.
    pub unreadable: u64,
    /// The IDs of the cluster secrets that encrypt the unreadable values.
    pub missing_secret_ids: BTreeSet<String>,
}

impl EncryptedCount {
    /// Returns the kind in human-readable form.
    pub fn display_name(&self) -> String {
        self.kind.replace('_', " ")
    }

    /// Describes the values that cannot be decrypted, if there are any.
    pub fn describe_unreadable(&self) -> Option<String> {
        let ids: Vec<&str> = self.missing_secret_ids.iter().map(String::as_str).collect();
        (self.unreadable > 0).then(|| {
            format!(
                "{}: {} cannot be decrypted without cluster secret {}",
                self.display_name(),
                self.unreadable,
                ids.join(", ")
            )
        })
    }
}

/// Counts the encrypted values of each kind. If `ring` is `None`, all count as unreadable.
pub fn count(
    ring: Option<&SecretRing>,
    read: impl Fn(EncryptedKind, u64) -> EncryptedPage,
) -> Vec<EncryptedCount> {
    let count_kind = |kind: &EncryptedKind| {
        let mut count = EncryptedCount {
            kind: kind.name().to_owned(),
            ..EncryptedCount::default()
        };
        for value in values(|from| read(*kind, from)) {
            match ring.filter(|ring| ring.decrypt(&value.owner, &value.sealed).is_ok()) {
                Some(ring) if value.sealed.secret_id == ring.first_id() => count.current += 1,
                Some(_) => count.left += 1,
                None => {
                    count.unreadable += 1;
                    count
                        .missing_secret_ids
                        .insert(hex(&value.sealed.secret_id));
                }
            }
        }
        count
    };
    EncryptedKind::ALL.iter().map(count_kind).collect()
}

/// Iterates over all encrypted values of one kind.
pub fn values(read: impl Fn(u64) -> EncryptedPage) -> impl Iterator<Item = EncryptedValue> {
    let mut next = Some(0);
    let slices = std::iter::from_fn(move || {
        let slice = read(next?);
        next = (!slice.is_last).then_some(slice.next);
        Some(slice.values)
    });
    slices.flatten()
}

/// Returns the next rewrap command and the position to resume from, or `None` if no values at or
/// after `from` need re-encrypting.
pub fn next_command(
    ring: &SecretRing,
    kind: EncryptedKind,
    mut from: u64,
    read: impl Fn(u64) -> EncryptedPage,
) -> Option<(Reseal, u64)> {
    let reseal = |value: &EncryptedValue| {
        let old = Some(&value.sealed).filter(|old| old.secret_id != ring.first_id())?;
        // Skip values that cannot be decrypted; `count` reports them.
        let plaintext = ring.decrypt(&value.owner, old).ok()?;
        Some(ResealedValue {
            slot: value.slot,
            old_nonce: old.nonce,
            sealed: ring.encrypt(&value.owner, &plaintext, random::bytes()),
        })
    };
    loop {
        let slice = read(from);
        let values: Vec<_> = slice.values.iter().filter_map(reseal).collect();
        if !values.is_empty() {
            return Some((Reseal { kind, values }, slice.next));
        }
        if slice.is_last {
            return None;
        }
        from = slice.next;
    }
}

/// Rewraps a restored state before any node uses it, and returns the resulting counts.
pub fn rewrap_restored_state(ring: &SecretRing, state: &mut State) -> Vec<EncryptedCount> {
    let now = state.last_applied_at();
    for &kind in EncryptedKind::ALL {
        let mut from = 0;
        while let Some((command, next)) = next_command(ring, kind, from, |from| {
            state.encrypted_values(kind, from, now)
        }) {
            state.reseal_for_restore(command);
            from = next;
        }
    }
    count(Some(ring), |kind, from| {
        state.encrypted_values(kind, from, now)
    })
}
