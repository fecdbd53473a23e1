//! Pagination of lists.

use super::cursor::{self, List};
use super::query::Query;
use curfew_model::domain::LogIndex;
use curfew_service::error::Problem;

const PAGE_DEFAULT: u64 = 100;
const PAGE_MAX: u64 = 1000;

/// Parses `limit` and `cursor` into the page size and the index after which the page starts.
pub(crate) fn page(query: &Query, list: List) -> Result<(usize, Option<LogIndex>), Problem> {
    let limit = query.number("limit", 1..=PAGE_MAX)?.unwrap_or(PAGE_DEFAULT);
    let after = query
        .get("cursor")
        .map(|cursor| cursor::read(list, cursor))
        .transpose()?;
    Ok((usize::try_from(limit).unwrap_or(usize::MAX), after))
}

/// Truncates `entries` to one page. Returns the next page's cursor if there are more.
pub(crate) fn cut<T>(
    found: &mut Vec<T>,
    limit: usize,
    list: List,
    index: impl Fn(&T) -> LogIndex,
) -> Option<String> {
    let has_more = found.len() > limit;
    found.truncate(limit);
    found
        .last()
        .filter(|_| has_more)
        .map(|last| cursor::write(list, index(last)))
}
