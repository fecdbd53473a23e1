//! Searches for users by partial ID, and for IP addresses. An operator may paste a credential as
//! the search text, so the text is sent in the body and never logged.

use crate::format::display::display;
use crate::request::call::{Call, HandlerResult};
use crate::routes::admin::scan::{self, SessionScan};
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
pub(crate) const ADDRESS_COUNTED_MAX: u64 = 100_000;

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
    call.caller.need(ApiScope::SessionsRead)?;
    let SearchRequest { text, limit } = call.body().await?.read()?;
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::field(format!(
            "limit must be a whole number from 1 to {LIMIT_MAX}"
        )));
    }
    let level =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::PreferStrict)?;
    let now = level.ready(call.service()).await?;
    let result = scan::run(&call, move |scan| {
        let ids = first_user_ids(scan, &text, limit + 1);
        let address = scan::address(&text).and_then(|address| count_address(scan, address, now));
        SearchResult {
            more_users: ids.len() > limit,
            users: ids
                .into_iter()
                .take(limit)
                .filter_map(|id| count_user(scan, id, now))
                .collect(),
            addresses: address.into_iter().collect(),
        }
    });
    Ok(HttpResponse::Ok().json(result.await?))
}

/// Where the search text occurs in a user ID, ordered from best to worst match.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SearchPlace {
    Beginning,
    BeginningOfWord,
    Inside,
}

fn place_in(id: &str, wanted: &str) -> Option<SearchPlace> {
    if id.starts_with(wanted) {
        return Some(SearchPlace::Beginning);
    }
    // Most IDs don't match, and `contains` rules them out faster than `match_indices`.
    if !id.contains(wanted) {
        return None;
    }
    let begins_word = |(at, _): (usize, &str)| !id[..at].ends_with(char::is_alphanumeric);
    Some(if id.match_indices(wanted).any(begins_word) {
        SearchPlace::BeginningOfWord
    } else {
        SearchPlace::Inside
    })
}

/// Returns up to `limit` user IDs that contain `text`, ignoring case. An exact match comes first.
/// The rest are ordered by [`MatchRank`] and then alphabetically.
fn first_user_ids(scan: &SessionScan, text: &str, most: usize) -> Vec<String> {
    let (mut wanted, mut lower) = (String::new(), String::new());
    write_lower_case(text, &mut wanted);
    let with_consoles = wanted.starts_with("console");
    // Sorted by (rank, lowercase ID, is inexact, ID).
    let mut first = BTreeSet::<(SearchPlace, String, bool, String)>::new();
    let mut last: Option<(SearchPlace, String)> = None;
    scan.all(|_, stored| {
        let id = stored.user();
        write_lower_case(id, &mut lower);
        if let Some(place) = place_in(&lower, &wanted).filter(|_| !id.is_empty())
            && (last.as_ref()).is_none_or(|last| (place, &lower) <= (last.0, &last.1))
        {
            if with_consoles || stored.client_id() != CONSOLE_CLIENT_ID {
                first.insert((place, lower.clone(), id != text, id.to_owned()));
            }
            if first.len() > most {
                first.pop_last();
                last = first
                    .last()
                    .map(|(place, lower, ..)| (*place, lower.clone()));
            }
        }
        ControlFlow::Continue(())
    });
    first.into_iter().map(|(.., id)| id).collect()
}

/// Overwrites `lowercase` with the lowercase form of `text`. The Greek final sigma becomes a
/// regular sigma, because the search text may end mid-word.
fn write_lower_case(text: &str, lower: &mut String) {
    lower.clear();
    if text.is_ascii() {
        lower.push_str(text);
        lower.make_ascii_lowercase();
    } else {
        let letters = text.chars().flat_map(char::to_lowercase);
        lower.extend(letters.map(|letter| if letter == 'ς' { 'σ' } else { letter }));
    }
}

/// Returns `None` if the user's last session was deleted during the scan.
fn count_user(scan: &SessionScan, user_id: String, now: Timestamp) -> Option<UserMatch> {
    let counts = scan.view.read().count_sessions_of_user(&user_id, now);
    (counts.active + counts.ended > 0).then_some(UserMatch {
        user_id,
        active_sessions: counts.active,
        ended_sessions: counts.ended,
        last_seen_at: counts.last_seen_at,
    })
}

/// Returns `None` if there are no sessions from the address.
fn count_address(scan: &SessionScan, address: IpAddr, now: Timestamp) -> Option<AddressMatch> {
    let mut counts = SessionCounts::default();
    scan.at_address(address, |state, session| {
        counts.add(&session, &state.session_status(&session, now));
        if counts.active + counts.ended < ADDRESS_COUNTED_MAX {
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
