//! Format levels, which allow fields to be added to stored records.
//!
//! A record starts with the lowest level that can read it. A record that uses no new fields
//! therefore keeps its original bytes and is never migrated. [`encode`](super::encode) determines
//! the level, and the adapters in this file tell it which level a value requires.
//!
//! A level is also a version of the peer protocol. The leader raises the cluster's level once all
//! members support it, and writes no newer records until then.
//!
//! To add a field to the session (paths are relative to `node/`):
//!
//! 1. If the newest level in [`LEVELS`] has been released, add a level.
//! 2. Add the field to `Session` (`model/src/domain/session.rs`) and `Start`
//!    (`model/src/command/mod.rs`), both with `#[serde(with = "Since::<LEVEL>")]`. Old records get
//!    its default value, so the default must never change. The leader checks entries, not rows, so
//!    a row must not require a higher level than the entry that writes it.
//! 3. Copy the field in `state/src/apply/sessions/session.rs`. If it can change later, also extend
//!    `Patch` and `http/src/routes/sessions/update.rs`.
//! 4. Read it in `http/src/routes/sessions/validation.rs`, pass it on in `start.rs`, and return it in
//!    `SessionView` (`response.rs`). A returned value must be derivable from the record, because
//!    `http/src/request/response_cache.rs` replays responses.
//! 5. Add a sample to the level's test in `tests/offline/golden.rs`. Describe the field in its doc
//!    comment, and regenerate `docs/reference/openapi.json` (see CONTRIBUTING.md).

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cell::Cell;

/// The features that each format level introduced. Earlier levels are omitted because every release
/// supports them.
pub(crate) const LEVELS: &[(u32, &str)] = &[
    (
        LAST_UNRECORDED_LEVEL,
        "atomic settings changes, audit log quotas",
    ),
    (15, "anonymous sessions, the session data size limit"),
    (16, "attached session data, stored sessions"),
    (17, "session updates that revoke older JWTs"),
    (18, "impersonation"),
    (19, "data directory format 4"),
    (20, "receipts of confirmed revocations"),
    (
        21,
        "applications and their fields, transactions, re-encryption with a new cluster secret, \
         logins that replace a session, the CA, providers, webhooks",
    ),
    (
        22,
        "write sequence IDs, disk usage forecasts, no eviction on rejected writes, \
         non-session keys, hashes, returned logins, provider URLs, webhook headers, \
         audit log retention, production readiness, early expiry of stored sessions",
    ),
    (
        23,
        "the ancestors of a restored cluster, restore drills, the quarantine of ended keys, observed \
         application behavior, atomic hash updates, provider lifetime caps, refresh token rotation, \
         the XXH3 state digest",
    ),
    (
        24,
        "digest comparisons between voters, progress reports and conflict hints in replication, \
         floating-point counters, Rust sessions, compressed fields, times of returned logins, \
         timelines, history that a restore discarded, application cutoffs, replaced tokens",
    ),
    (
        25,
        "application shares of the capacity limits, logouts at those limits, maximum session age, \
         declarations, session limits for one login",
    ),
    (
        26,
        "the memory limit, eviction across applications, the permissions of a login, closed keys, \
         browser IDs, the owners of declarations, several replaced secrets",
    ),
    (
        27,
        "suspended API keys, typed revocation reasons, provisional sessions, tags, operations, \
         atomic configuration changes, disabled API keys and webhooks",
    ),
    (
        28,
        "writes that include overlapping changes, changes that wait for room, logins in flight \
         during a revocation of an application, session limits for one tag, late saves that are \
         dropped only on evidence, rebased transactions, the login field, logins that change keys",
    ),
];

/// The newest format level that predates level tracking. Only higher levels are written to the
/// cluster state and to record headers.
pub const LAST_UNRECORDED_LEVEL: u32 = 14;
/// The level of a record that uses no newer field.
pub const OLDEST_LEVEL: u32 = 13;
/// The previous release's level. Every peer supports it, and a node serves nothing below it.
pub const OLDEST_SERVED_LEVEL: u32 = 27;
/// The newest level that this release supports.
pub const NEWEST_LEVEL: u32 = LEVELS[LEVELS.len() - 1].0;

thread_local! {
    /// The level at which this thread is encoding or decoding, and the highest level that the value
    /// has required so far. Other formats, such as JSON, see the newest level and so include every
    /// field.
    static LEVEL: Cell<(u32, u32)> = const { Cell::new((NEWEST_LEVEL, OLDEST_LEVEL)) };
}

/// Runs `f` at the given level. Returns its result and the highest level passed to
/// [`require_level`] during the call.
pub(super) fn run_at_level<T>(level: u32, f: impl FnOnce() -> T) -> (T, u32) {
    struct RestoreGuard((u32, u32));
    impl Drop for RestoreGuard {
        fn drop(&mut self) {
            LEVEL.set(self.0);
        }
    }
    let _guard = RestoreGuard(LEVEL.replace((level, OLDEST_LEVEL)));
    let result = f();
    let (_, required) = LEVEL.get();
    (result, required)
}

/// Marks the value being encoded as requiring at least this level.
pub fn require_level(level: u32) {
    let (current, required) = LEVEL.get();
    LEVEL.set((current, required.max(level)));
}

fn is_level_active(level: u32) -> bool {
    LEVEL.get().0 >= level
}

/// A serde adapter for a field that was added at level `AT`, as in
/// `#[serde(with = "Since::<15>")]`. Older records decode to the field's default value, so that
/// default must never change.
pub struct Since<const AT: u32>;

impl<const AT: u32> Since<AT> {
    /// Omits the field below level `AT`.
    pub fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize + Default + PartialEq,
        S: Serializer,
    {
        if *value != T::default() {
            require_level(AT);
        }
        // Bincode writes no bytes for a unit.
        if is_level_active(AT) {
            value.serialize(serializer)
        } else {
            serializer.serialize_unit()
        }
    }

    /// Returns the default value below level `AT`.
    pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: Deserialize<'de> + Default,
        D: Deserializer<'de>,
    {
        if is_level_active(AT) {
            T::deserialize(deserializer)
        } else {
            Ok(T::default())
        }
    }
}

/// Like [`Since`], for a number whose value in older records is `DEFAULT`.
pub(crate) struct SinceOr<const AT: u32, const DEFAULT: u64>;

impl<const AT: u32, const DEFAULT: u64> SinceOr<AT, DEFAULT> {
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    pub(crate) fn serialize<S: Serializer>(value: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        if *value != DEFAULT {
            require_level(AT);
        }
        if is_level_active(AT) {
            value.serialize(serializer)
        } else {
            serializer.serialize_unit()
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        if is_level_active(AT) {
            u64::deserialize(deserializer)
        } else {
            Ok(DEFAULT)
        }
    }
}

/// A serde adapter for a non-empty string that became optional at level `AT`. `None` is stored as
/// the empty string.
pub(crate) struct TextSince<const AT: u32>;

impl<const AT: u32> TextSince<AT> {
    #[expect(clippy::ref_option, reason = "serde passes a reference")]
    pub(crate) fn serialize<S: Serializer>(
        text: &Option<String>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        if text.is_none() {
            require_level(AT);
        }
        text.as_deref().unwrap_or_default().serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<String>, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok((!text.is_empty()).then_some(text))
    }
}

/// A serde adapter for a field whose value is itself a format level. Releases below that level
/// cannot read the record, so they reject the data of a cluster that has reached it.
pub struct LevelNumber;

impl LevelNumber {
    /// Serializes `level` and marks the record as requiring it.
    pub fn serialize<S: Serializer>(level: &u32, serializer: S) -> Result<S::Ok, S::Error> {
        require_level(*level);
        level.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
        u32::deserialize(deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{DecodeError, VERSION, decode, encode, required_level, with_encoded};
    use proptest::prelude::*;

    #[derive(Serialize)]
    struct OldRecord {
        id: u64,
        name: String,
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug, Clone)]
    struct NewRecord {
        id: u64,
        #[serde(with = "TextSince::<15>")]
        name: Option<String>,
        #[serde(with = "Since::<15>")]
        device: Option<String>,
        #[serde(with = "SinceOr::<15, 64>")]
        max: u64,
    }

    #[derive(Serialize, Deserialize, PartialEq, Debug, Clone)]
    struct NestedTestRecord {
        inner: Vec<NewRecord>,
        last: u8,
    }

    proptest! {
        #[test]
        fn encoding_is_unchanged_when_new_fields_are_unused(id: u64, name in ".{1,9}") {
            let new = NewRecord { id, name: Some(name.clone()), device: None, max: 64 };
            let old = encode(&OldRecord { id, name });
            prop_assert_eq!(encode(&new), old.clone());
            prop_assert_eq!(decode::<NewRecord>(&old).expect("an old record"), new);
        }

        #[test]
        fn records_round_trip(inner in prop::collection::vec((any::<u64>(), prop::option::of(".{1,9}"), prop::option::of(".{0,9}"), any::<u64>()), 0..4), last: u8) {
            let inner: Vec<_> = inner.into_iter().map(|(id, name, device, max)| NewRecord { id, name, device, max }).collect();
            let is_old = inner.iter().all(|record| record.name.is_some() && record.device.is_none() && record.max == 64);
            let value = NestedTestRecord { inner, last };
            let bytes = encode(&value);
            prop_assert_eq!(bytes[0], if is_old { VERSION } else { 15u8 });
            for hint in 15..=NEWEST_LEVEL {
                prop_assert!(with_encoded(&value, Some(hint), |hinted, _| hinted == bytes));
            }
            prop_assert_eq!(required_level(&value), if is_old { OLDEST_LEVEL } else { 15 });
            prop_assert_eq!(decode::<NestedTestRecord>(&bytes).expect("a valid record"), value);
        }
    }

    #[test]
    fn decode_error_reports_unsupported_level() {
        let error = decode::<EmptyRecord>(&[u8::try_from(NEWEST_LEVEL + 1).expect("a byte"), 1])
            .expect_err("unknown level");
        assert!(matches!(error, DecodeError::Level(level) if level == NEWEST_LEVEL + 1));
        assert!(error.to_string().contains("run the release that wrote it"));
    }

    #[derive(Deserialize, Debug)]
    struct EmptyRecord {}

    #[test]
    fn json_includes_every_field() {
        let new = NewRecord {
            id: 1,
            name: None,
            device: None,
            max: 64,
        };
        let json = serde_json::to_value(&new).expect("JSON");
        assert_eq!(
            json,
            serde_json::json!({"id": 1, "name": "", "device": null, "max": 64})
        );
        assert_eq!(
            serde_json::from_value::<NewRecord>(json).expect("valid JSON"),
            new
        );
    }
}
