//! Proposes patterns for non-session keys. Logouts don't affect such keys, so a pattern is assumed
//! to match sessions unless it clearly does not.

use std::collections::BTreeSet;

use super::pattern::{ROUTE_COUNTER, matches};
use super::shapes::{Sampled, Shape};
use super::words::Meaning;
use crate::names::AUTH_JS_SESSIONS;

/// Keys that are unique to Auth.js adapters.
const AUTH_JS_INDEXES: [&str; 2] = ["user:account:by-user-id:*", "user:session:by-user-id:*"];

/// Auth.js one-time login links. They have no TTL, so they must be stored as sessions. Otherwise,
/// restoring a backup could make a used link valid again.
const AUTH_JS_LINKS: &str = "user:token:";

/// Better Auth's per-user session indexes.
const BETTER_AUTH_INDEXES: [&str; 2] = ["active-sessions-*", "revoked-sessions-before-*"];

/// mod_auth_openidc's nonces, session index, and provider metadata.
const OPENIDC_RECORDS: [&str; 4] = ["n:*", "d:*", "j:*", "p:*"];

pub(super) struct PlainKeys {
    /// Whether each key group is known to contain no sessions.
    pub(super) is_plain: Vec<bool>,
    pub(super) patterns: Vec<String>,
    pub(super) exceptions: Vec<String>,
}

/// Proposes patterns and exceptions from the first `shown_count` groups.
pub(super) fn propose(shapes: &[Shape], shown: usize) -> PlainKeys {
    let first = &shapes[..shown];
    let bases: BTreeSet<_> = first.iter().filter_map(auth_js_base).collect();
    let has_logins = first.iter().any(has_logins);
    let is_openidc = first
        .iter()
        .any(|it| it.keys.iter().any(|it| it.is_of_openidc));
    let is_plain = shapes.iter().map(|it| {
        is_openidc
            && OPENIDC_RECORDS
                .iter()
                .any(|start| covers(start, &it.pattern))
            || !it.any(Sampled::can_be_session)
                && !bases
                    .iter()
                    .any(|base| it.pattern.starts_with(&format!("{base}{AUTH_JS_LINKS}")))
                && (is_named_plain(it)
                    || bases.iter().any(|base| is_auth_js_record(it, base))
                    || has_logins && (is_permanent_record(it) || is_cache(it)))
    });
    let is_plain: Vec<_> = is_plain.collect();

    let (mut proposed, mut exceptions) = (Vec::new(), BTreeSet::new());
    for (shape, _) in first.iter().zip(&is_plain).filter(|(_, it)| **it) {
        let others = shapes.iter().zip(&is_plain).enumerate();
        let hit = others.filter(|(_, (it, is_plain))| {
            !**is_plain && it.any(|it| matches(&shape.pattern, &it.key))
        });
        let needed = hit.map(|(place, (other, _))| {
            let takes_keys = shape.any(|it| matches(&other.pattern, &it.key));
            (place < shown && !takes_keys).then(|| other.pattern.clone())
        });
        if let Some(needed) = needed.collect::<Option<Vec<_>>>() {
            proposed.push(shape);
            exceptions.extend(needed);
        }
    }
    // The sample may contain no Auth.js sessions or login links.
    let sessions = bases.iter().flat_map(|base| {
        [AUTH_JS_SESSIONS, AUTH_JS_LINKS].map(|prefix| format!("{base}{prefix}*"))
    });
    exceptions
        .extend(sessions.filter(|it| proposed.iter().any(|shape| covers(&shape.pattern, it))));
    proposed.retain(|shape| shape.any(|it| !exceptions.iter().any(|no| matches(no, &it.key))));
    let mut patterns = widest(&proposed.iter().map(|it| it.pattern.clone()).collect());
    // A more specific pattern overrides an exception.
    let [_, of_sessions] = AUTH_JS_INDEXES;
    let indexes = bases.iter().map(|base| format!("{base}{of_sessions}"));
    patterns.extend(indexes.filter(|it| exceptions.iter().any(|no| covers(no, it))));
    PlainKeys {
        is_plain,
        patterns,
        exceptions: widest(&exceptions),
    }
}

/// Removes patterns that another pattern already covers.
fn widest(patterns: &BTreeSet<String>) -> Vec<String> {
    let is_needed = |it: &&String| !patterns.iter().any(|wide| wide != *it && covers(wide, it));
    patterns.iter().filter(is_needed).cloned().collect()
}

fn covers(wide: &str, narrow: &str) -> bool {
    matches(wide, narrow.as_bytes())
}

/// Considers only the words after the last session word, because earlier ones may be the
/// application's name.
fn is_named_plain(shape: &Shape) -> bool {
    let mut words = shape
        .meanings
        .iter()
        .rev()
        .take_while(|it| **it != Meaning::Session);
    let is_short = !shape.any(|it| !it.is_short());
    BETTER_AUTH_INDEXES
        .iter()
        .any(|it| shape.pattern.ends_with(it))
        || is_short && shape.pattern == ROUTE_COUNTER
        || words.any(|word| match word {
            Meaning::Lock | Meaning::Counter => is_short && !shape.any(|it| it.user.is_some()),
            word => *word == Meaning::OneTime,
        })
}

/// Returns the base prefix if Auth.js wrote these keys.
fn auth_js_base<'s>(shape: &'s Shape) -> Option<&'s str> {
    let before = |end: &str| shape.pattern.strip_suffix(end);
    let of_sessions = before("*").and_then(|it| it.strip_suffix(AUTH_JS_SESSIONS));
    let is_login = |it: &Sampled| it.has_login && it.writer == crate::Writer::NewKeyAtLogin;
    (of_sessions.filter(|_| shape.any(is_login)))
        .or_else(|| AUTH_JS_INDEXES.into_iter().find_map(before))
}

fn is_auth_js_record(shape: &Shape, base: &str) -> bool {
    let starts = ["user:*", "user:account:", "user:email:", "authenticator:"];
    shape.pattern.strip_prefix(base).is_some_and(|rest| {
        AUTH_JS_INDEXES.contains(&rest) || starts.iter().any(|it| rest.starts_with(it))
    })
}

fn has_logins(shape: &Shape) -> bool {
    shape.any(|it| it.has_login) || shape.has_sessions() && shape.any(|it| it.user.is_some())
}

fn is_permanent_record(shape: &Shape) -> bool {
    shape.subject() == Some(Meaning::Record)
        && !is_named_as_login(shape)
        && !shape.any(|it| it.has_lifetime)
}

fn is_cache(shape: &Shape) -> bool {
    shape.any(|key| key.is_cache_entry)
        && !shape.pattern.starts_with('*')
        && !is_named_as_login(shape)
        && !shape.any(|key| key.candidates.iter().any(|field| !field.rank.is_guess))
}

fn is_named_as_login(shape: &Shape) -> bool {
    let mut words = shape.meanings.iter();
    words.any(|word| matches!(word, Meaning::Session | Meaning::Credential))
}
