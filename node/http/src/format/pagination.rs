//! Pagination of lists.

use super::cursor::{self, CursorKind};
use super::query::Query;
use curfew_model::domain::LogIndex;
use curfew_service::error::Problem;

const PAGE_SIZE_DEFAULT: u64 = 100;
const PAGE_SIZE_MAX: u64 = 1000;

/// Parses `limit` and `cursor` into the page size and the index after which the page starts.
pub(crate) fn parse_page_params(
    query: &Query,
    kind: CursorKind,
) -> Result<(usize, Option<LogIndex>), Problem> {
    let limit = parse_limit(query)?;
    let after = query
        .get("cursor")
        .map(|cursor| cursor::decode(kind, cursor))
        .transpose()?;
    Ok((limit, after))
}

pub(crate) fn parse_limit(query: &Query) -> Result<usize, Problem> {
    let limit = query.number("limit", 1..=PAGE_SIZE_MAX)?;
    Ok(usize::try_from(limit.unwrap_or(PAGE_SIZE_DEFAULT)).unwrap_or(usize::MAX))
}

/// Truncates `entries` to one page. Returns the next page's cursor if there are more.
pub(crate) fn truncate_to_page<T>(
    entries: &mut Vec<T>,
    limit: usize,
    kind: CursorKind,
    index: impl Fn(&T) -> LogIndex,
) -> Option<String> {
    let has_more = entries.len() > limit;
    entries.truncate(limit);
    entries
        .last()
        .filter(|_| has_more)
        .map(|last| cursor::encode(kind, index(last)))
}
