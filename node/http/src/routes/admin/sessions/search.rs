//! Searches for users by partial ID, and for IP addresses. An operator may paste a credential as
//! the search text, so the text is sent in the body and never logged.

use super::scan::{self, SessionScan};
use crate::format::display::display;
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use curfew_model::domain::{CONSOLE_CLIENT_ID, Timestamp};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::scope::ApiScope;
use curfew_state::SessionCounts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::ControlFlow;

const LIMIT_DEFAULT: usize = 10;
const LIMIT_MAX: usize = 100;
/// Maximum number of sessions to count for one IP address.
pub(crate) const ADDRESS_SESSIONS_MAX: u64 = 100_000;

/// What to search for.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchRequest {
    /// Part of a user ID, or an IP address. The text is never logged, so pasting a credential by
    /// mistake is harmless.
    text: String,
    /// The maximum number of users to return, from 1 to 100. Defaults to 10.
    limit: Option<usize>,
}

/// The users and addresses that match the search text.
#[derive(Serialize, JsonSchema)]
pub(crate) struct SearchResult {
    /// The users whose ID contains the text, ignoring case. IDs that begin with the text come
    /// first, followed by IDs in which a word begins with it. A user can be found as long as at
    /// least one of their sessions, active or ended, is retained. Console users are found only if
    /// the text begins with `console`.
    users: Vec<UserMatch>,
    /// Whether more users match than `limit` allows.
    more_users: bool,
    /// The matching address, if the text is the IP address of at least one session. Any notation of
    /// an IPv6 address matches.
    addresses: Vec<AddressMatch>,
}

#[derive(Serialize, JsonSchema)]
struct UserMatch {
    user_id: String,
    active_sessions: u64,
    /// Counting stops at 100,000.
    ended_sessions: u64,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    last_seen_at: Timestamp,
}

/// The sessions from an IP address. Counting stops at 100,000.
#[derive(Serialize, JsonSchema)]
struct AddressMatch {
    ip_address: String,
    active_sessions: u64,
    ended_sessions: u64,
}

/// `POST /admin/v1/search`
pub(crate) async fn search(mut call: Call) -> HandlerResult {
    call.caller.require_scope(ApiScope::SessionsRead)?;
    let SearchRequest { text, limit } = call.body().await?.deserialize()?;
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::invalid_field(format!(
            "limit must be a whole number from 1 to {LIMIT_MAX}"
        )));
    }
    let consistency =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::PreferStrict)?;
    let now = consistency.ensure_readable(call.service()).await?;
    let result = scan::run(&call, move |scan| {
        let ids = search_user_ids(scan, &text, limit + 1);
        let address =
            scan::parse_ip(&text).and_then(|address| count_address_sessions(scan, address, now));
        SearchResult {
            more_users: ids.len() > limit,
            users: ids
                .into_iter()
                .take(limit)
                .filter_map(|id| count_user_sessions(scan, id, now))
                .collect(),
            addresses: address.into_iter().collect(),
        }
    });
    Ok(HttpResponse::Ok().json(result.await?))
}

/// Where the search text occurs in a user ID, ordered from best to worst match.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MatchRank {
    Prefix,
    WordPrefix,
    Substring,
}

fn rank_match(id: &str, needle: &str) -> Option<MatchRank> {
    if id.starts_with(needle) {
        return Some(MatchRank::Prefix);
    }
    // Most IDs don't match, and `contains` rules them out faster than `match_indices`.
    if !id.contains(needle) {
        return None;
    }
    let is_word_start = |(offset, _): (usize, &str)| !id[..offset].ends_with(char::is_alphanumeric);
    Some(if id.match_indices(needle).any(is_word_start) {
        MatchRank::WordPrefix
    } else {
        MatchRank::Substring
    })
}

/// Returns up to `limit` user IDs that contain `text`, ignoring case. An exact match comes first.
/// The rest are ordered by [`MatchRank`] and then alphabetically.
fn search_user_ids(scan: &SessionScan, text: &str, limit: usize) -> Vec<String> {
    let mut needle = String::new();
    let mut lowercase = String::new();
    write_lowercase(text, &mut needle);
    let include_console = needle.starts_with("console");
    // Sorted by (rank, lowercase ID, is inexact, ID).
    let mut best_matches = BTreeSet::<(MatchRank, String, bool, String)>::new();
    let mut worst_match: Option<(MatchRank, String)> = None;
    scan.for_each(|_, encoded| {
        let id = encoded.user();
        write_lowercase(id, &mut lowercase);
        if let Some(rank) = rank_match(&lowercase, &needle).filter(|_| !id.is_empty())
            && (worst_match.as_ref())
                .is_none_or(|worst_match| (rank, &lowercase) <= (worst_match.0, &worst_match.1))
        {
            if include_console || encoded.client_id() != CONSOLE_CLIENT_ID {
                best_matches.insert((rank, lowercase.clone(), id != text, id.to_owned()));
            }
            if best_matches.len() > limit {
                best_matches.pop_last();
                worst_match = best_matches
                    .last()
                    .map(|(rank, lowercase, ..)| (*rank, lowercase.clone()));
            }
        }
        ControlFlow::Continue(())
    });
    best_matches.into_iter().map(|(.., id)| id).collect()
}

/// Overwrites `lowercase` with the lowercase form of `text`. The Greek final sigma becomes a
/// regular sigma, because the search text may end mid-word.
fn write_lowercase(text: &str, lowercase: &mut String) {
    lowercase.clear();
    if text.is_ascii() {
        lowercase.push_str(text);
        lowercase.make_ascii_lowercase();
    } else {
        let chars = text.chars().flat_map(char::to_lowercase);
        lowercase.extend(chars.map(|c| if c == 'ς' { 'σ' } else { c }));
    }
}

/// Returns `None` if the user's last session was deleted during the scan.
fn count_user_sessions(scan: &SessionScan, user_id: String, now: Timestamp) -> Option<UserMatch> {
    let counts = scan.view.read().count_user_sessions(&user_id, now);
    (counts.active + counts.ended > 0).then_some(UserMatch {
        user_id,
        active_sessions: counts.active,
        ended_sessions: counts.ended,
        last_seen_at: counts.last_seen_at,
    })
}

/// Returns `None` if there are no sessions from the address.
fn count_address_sessions(
    scan: &SessionScan,
    address: IpAddr,
    now: Timestamp,
) -> Option<AddressMatch> {
    let mut counts = SessionCounts::default();
    scan.for_each_with_address(address, |state, session| {
        counts.add(&session, &state.session_status(&session, now));
        if counts.active + counts.ended < ADDRESS_SESSIONS_MAX {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    (counts.active + counts.ended > 0).then(|| AddressMatch {
        ip_address: address.to_string(),
        active_sessions: counts.active,
        ended_sessions: counts.ended,
    })
}
