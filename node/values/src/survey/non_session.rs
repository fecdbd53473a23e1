//! Proposes patterns for non-session keys. Logouts don't affect such keys, so a pattern is assumed
//! to match sessions unless it clearly does not.

use std::collections::BTreeSet;

use super::key_groups::{KeyGroup, KeySample};
use super::pattern::{ROUTE_COUNTER, matches};
use super::vocabulary::WordCategory;
use crate::field_names::AUTH_JS_SESSION_PREFIX;

/// Keys that are unique to Auth.js adapters.
const AUTH_JS_INDEXES: [&str; 2] = ["user:account:by-user-id:*", "user:session:by-user-id:*"];

/// Auth.js one-time login links. They have no TTL, so they must be stored as sessions. Otherwise,
/// restoring a backup could make a used link valid again.
const AUTH_JS_LINKS: &str = "user:token:";

/// Better Auth's per-user session indexes.
const BETTER_AUTH_INDEXES: [&str; 2] = ["active-sessions-*", "revoked-sessions-before-*"];

/// mod_auth_openidc's nonces, session index, and provider metadata.
const OPENIDC_RECORDS: [&str; 4] = ["n:*", "d:*", "j:*", "p:*"];

pub(super) struct NonSessionProposal {
    /// Whether each key group is known to contain no sessions.
    pub(super) is_non_session: Vec<bool>,
    pub(super) patterns: Vec<String>,
    pub(super) exceptions: Vec<String>,
}

/// Proposes patterns for the non-session keys in the first `shown_count` groups. Session keys that
/// would also match those patterns are listed as exceptions.
pub(super) fn propose(groups: &[KeyGroup], shown_count: usize) -> NonSessionProposal {
    let shown = &groups[..shown_count];
    let bases: BTreeSet<_> = shown.iter().filter_map(auth_js_base_prefix).collect();
    let has_logins = shown.iter().any(has_logins);
    let is_openidc = shown
        .iter()
        .any(|group| group.keys.iter().any(|sample| sample.is_openidc_login));
    let is_non_session = groups.iter().map(|group| {
        is_openidc
            && OPENIDC_RECORDS
                .iter()
                .any(|record| covers(record, &group.pattern))
            || !group.any(KeySample::can_be_session)
                && !bases
                    .iter()
                    .any(|base| group.pattern.starts_with(&format!("{base}{AUTH_JS_LINKS}")))
                && (has_non_session_name(group)
                    || bases.iter().any(|base| is_auth_js_record(group, base))
                    || has_logins && (is_permanent_record(group) || is_cache(group)))
    });
    let is_non_session: Vec<_> = is_non_session.collect();

    let mut proposed = Vec::new();
    let mut exceptions = BTreeSet::new();
    for (group, _) in shown
        .iter()
        .zip(&is_non_session)
        .filter(|(_, is_non_session)| **is_non_session)
    {
        let others = groups.iter().zip(&is_non_session).enumerate();
        let conflicts = others.filter(|(_, (other, is_non_session))| {
            !**is_non_session && other.any(|sample| matches(&group.pattern, &sample.key))
        });
        let required = conflicts.map(|(index, (other, _))| {
            let overlaps = group.any(|sample| matches(&other.pattern, &sample.key));
            (index < shown_count && !overlaps).then(|| other.pattern.clone())
        });
        if let Some(required) = required.collect::<Option<Vec<_>>>() {
            proposed.push(group);
            exceptions.extend(required);
        }
    }
    // Always exempt Auth.js sessions and login links, even if the sample contained none.
    let sessions = bases.iter().flat_map(|base| {
        [AUTH_JS_SESSION_PREFIX, AUTH_JS_LINKS].map(|prefix| format!("{base}{prefix}*"))
    });
    exceptions.extend(
        sessions.filter(|pattern| proposed.iter().any(|group| covers(&group.pattern, pattern))),
    );
    proposed.retain(|group| {
        group.any(|sample| {
            !exceptions
                .iter()
                .any(|exception| matches(exception, &sample.key))
        })
    });
    let mut patterns =
        remove_redundant(&proposed.iter().map(|group| group.pattern.clone()).collect());
    // The exceptions also match the Auth.js session index. A narrower pattern overrides them.
    let [_, session_index] = AUTH_JS_INDEXES;
    let indexes = bases.iter().map(|base| format!("{base}{session_index}"));
    patterns.extend(indexes.filter(|pattern| {
        exceptions
            .iter()
            .any(|exception| covers(exception, pattern))
    }));
    NonSessionProposal {
        is_non_session,
        patterns,
        exceptions: remove_redundant(&exceptions),
    }
}

/// Removes patterns that another pattern already covers.
fn remove_redundant(patterns: &BTreeSet<String>) -> Vec<String> {
    let is_needed = |pattern: &&String| {
        !patterns
            .iter()
            .any(|wide| wide != *pattern && covers(wide, pattern))
    };
    patterns.iter().filter(is_needed).cloned().collect()
}

fn covers(wide: &str, narrow: &str) -> bool {
    matches(wide, narrow.as_bytes())
}

/// Whether the key name suggests a non-session record, such as a lock or a counter. Ignores
/// everything before the last word like `session`, because that may be the application's name.
fn has_non_session_name(group: &KeyGroup) -> bool {
    let mut words = group
        .categories
        .iter()
        .rev()
        .take_while(|category| **category != WordCategory::Session);
    let is_short = !group.any(|sample| !sample.is_short());
    BETTER_AUTH_INDEXES
        .iter()
        .any(|pattern| group.pattern.ends_with(pattern))
        || is_short && group.pattern == ROUTE_COUNTER
        || words.any(|word| match word {
            WordCategory::Lock | WordCategory::Counter => {
                is_short && !group.any(|sample| sample.user.is_some())
            }
            word => *word == WordCategory::OneTime,
        })
}

/// Returns the base prefix if Auth.js wrote these keys.
fn auth_js_base_prefix<'s>(group: &'s KeyGroup) -> Option<&'s str> {
    let strip_suffix = |suffix: &str| group.pattern.strip_suffix(suffix);
    let session_base =
        strip_suffix("*").and_then(|prefix| prefix.strip_suffix(AUTH_JS_SESSION_PREFIX));
    let is_login =
        |sample: &KeySample| sample.has_login && sample.writer == crate::Writer::NewKeyAtLogin;
    (session_base.filter(|_| group.any(is_login)))
        .or_else(|| AUTH_JS_INDEXES.into_iter().find_map(strip_suffix))
}

fn is_auth_js_record(group: &KeyGroup, base: &str) -> bool {
    let prefixes = ["user:*", "user:account:", "user:email:", "authenticator:"];
    group.pattern.strip_prefix(base).is_some_and(|rest| {
        AUTH_JS_INDEXES.contains(&rest) || prefixes.iter().any(|prefix| rest.starts_with(prefix))
    })
}

fn has_logins(group: &KeyGroup) -> bool {
    group.any(|sample| sample.has_login)
        || group.has_sessions() && group.any(|sample| sample.user.is_some())
}

fn is_permanent_record(group: &KeyGroup) -> bool {
    group.main_category() == Some(WordCategory::Record)
        && !has_login_name(group)
        && !group.any(|sample| sample.has_ttl)
}

fn is_cache(group: &KeyGroup) -> bool {
    group.any(|key| key.is_cache_entry)
        && !group.pattern.starts_with('*')
        && !has_login_name(group)
        && !group.any(|key| key.candidates.iter().any(|field| !field.rank.is_guess))
}

fn has_login_name(group: &KeyGroup) -> bool {
    let mut words = group.categories.iter();
    words.any(|word| matches!(word, WordCategory::Session | WordCategory::Credential))
}
