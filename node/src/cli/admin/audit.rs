//! `curfew audit list|export|verify`.
//!
//! An export contains one JSON entry per line. `hash` is the SHA-256 hash of the entry's other
//! fields, and `previous` is the hash of the preceding entry, so an altered, missing, or reordered
//! line can be detected without contacting a node.

use super::api_keys::admin_client;
use crate::cli::Console;
use crate::cli::args::{AuditArgs, AuditCommand, AuditFilterArgs, TargetArgs};
use crate::cli::client::http::{NodeClient, encode_segment, invalid_response_error};
use crate::cli::error::CliError;
use crate::cli::terminal::render::{self, escape_text, format_value};
use curfew_http::types::{AuditEntryView, AuditLink, AuditPage, ChainEnd};
use curfew_model::domain::AuditHash;
use curfew_service::json::{parse_value, to_canonical_string};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

const PATH: &str = "/admin/v1/audit";
const PAGE_SIZE: u64 = 1_000;

pub(crate) fn run(console: &mut Console<'_>, args: AuditArgs) -> Result<(), CliError> {
    let AuditArgs { target, command } = args;
    match command {
        AuditCommand::List {
            limit,
            after,
            filter,
        } => list(console, &target, limit, after, &filter_params(filter)),
        AuditCommand::Export { after } => export(console, &admin_client(&target)?, after),
        AuditCommand::Verify { file: None } => {
            verify_cluster(console, &admin_client(&target)?, target.json)
        }
        AuditCommand::Verify { file: Some(file) } => verify_file(console, &target, &file),
    }
}

/// An entry with every field that the node sent, including fields from a later release, because the
/// hash covers all of them.
type Entry = Map<String, Value>;

/// An iterator over pages of the audit log.
struct AuditPages<'a> {
    client: &'a NodeClient,
    next_query: Option<String>,
    common_params: String,
}

impl<'a> AuditPages<'a> {
    fn new(client: &'a NodeClient, after: u64, filter_params: &str) -> Self {
        let common_params = format!("&limit={PAGE_SIZE}{filter_params}");
        Self {
            client,
            next_query: Some(format!("after={after}{common_params}")),
            common_params,
        }
    }
}

impl Iterator for AuditPages<'_> {
    type Item = Result<AuditPage<Entry>, CliError>;

    fn next(&mut self) -> Option<Self::Item> {
        let query = self.next_query.take()?;
        let response = self.client.get(&format!("{PATH}?{query}"));
        let page: Self::Item = response.and_then(|response| response.parse());
        if let Ok(page) = &page {
            let cursor = page.next_cursor.as_deref().map(encode_segment);
            self.next_query = cursor.map(|cursor| format!("cursor={cursor}{}", self.common_params));
        }
        Some(page)
    }
}

/// Formats the filter as query parameters, each preceded by `&`.
fn filter_params(filter: AuditFilterArgs) -> String {
    let params = [
        ("key_name", filter.key_name),
        ("user_id", filter.user),
        ("since", filter.since.map(|time| time.to_string())),
        ("until", filter.until.map(|time| time.to_string())),
    ];
    params
        .into_iter()
        .filter_map(|(name, value)| Some(format!("&{name}={}", encode_segment(&value?))))
        .collect()
}

/// Lists the newest entries, or those after an index.
fn list(
    console: &mut Console<'_>,
    target: &TargetArgs,
    limit: u64,
    after: Option<u64>,
    filter_params: &str,
) -> Result<(), CliError> {
    let client = admin_client(target)?;
    let start_index = match after {
        Some(after) => after,
        None if !filter_params.is_empty() => 0,
        None => {
            let page: AuditPage<Entry> = client.get(&format!("{PATH}?limit=1"))?.parse()?;
            page.head.index.saturating_sub(limit)
        }
    };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let mut entries = Vec::new();
    for page in AuditPages::new(&client, start_index, filter_params) {
        entries.extend(page?.entries);
        if after.is_some() && entries.len() >= limit {
            entries.truncate(limit);
            break;
        }
        entries.drain(..entries.len().saturating_sub(limit));
    }
    if target.json {
        return console.print(&json!({ "entries": entries }).to_string());
    }
    let entries: Result<Vec<_>, _> = entries.iter().map(AuditEntryView::deserialize).collect();
    console.print(&render::list(
        &entries.map_err(invalid_response_error)?,
        &[
            ("index", |entry| format_value(&entry.link.index)),
            ("at", |entry| format_value(&entry.at)),
            ("key", |entry| format_value(&entry.key_name)),
            ("client", |entry| format_value(&entry.client)),
            ("call", |entry| {
                escape_text(&format!("{} {}", entry.method, entry.path))
            }),
            ("target", |entry| format_value(&entry.target)),
            ("reason", |entry| format_value(&entry.reason)),
            ("status", |entry| match &entry.code {
                Some(code) => format!("{} {}", entry.status, escape_text(code)),
                None => format_value(&entry.status),
            }),
            ("count", |entry| format_value(&entry.count)),
            ("request", |entry| format_value(&entry.request_id)),
        ],
    ))
}

/// Prints the entries after an index as JSON Lines.
fn export(console: &mut Console<'_>, client: &NodeClient, after: u64) -> Result<(), CliError> {
    let mut last_index = after;
    for page in AuditPages::new(client, after, "") {
        let page = page?;
        let last_deleted_index = page.deleted.index;
        if last_deleted_index > last_index {
            console.eprint(&format!(
                "the cluster has already deleted entries {} to {last_deleted_index}, so they are missing from this export",
                last_index + 1
            ));
        }
        let last = page.entries.last().map(parse_link).transpose()?;
        last_index = last.map_or(last_index.max(last_deleted_index), |last| last.index);
        let lines: Vec<String> = page.entries.iter().map(to_canonical_string).collect();
        if !lines.is_empty() {
            console.print(&lines.join("\n"))?;
        }
    }
    Ok(())
}

fn parse_link(entry: &Entry) -> Result<AuditLink, CliError> {
    AuditLink::deserialize(entry).map_err(|_| {
        CliError::Rejected(
            "an entry is missing its index, its hash, or the hash of the previous entry".to_owned(),
        )
    })
}

/// Verifies an entry's hash and its link to `predecessor`, if known. Returns the new end of the
/// chain.
fn verify_entry(predecessor: Option<&ChainEnd>, mut entry: Entry) -> Result<ChainEnd, CliError> {
    let AuditLink {
        index,
        previous,
        hash,
    } = parse_link(&entry)?;
    if let Some(expected_index) = predecessor.map(|predecessor| predecessor.index.saturating_add(1))
        && index != expected_index
    {
        let message = format!("entry {expected_index} is missing: found entry {index} instead");
        return Err(CliError::Rejected(message));
    }
    entry.remove("hash");
    if hash != AuditHash::from_text(&to_canonical_string(&entry)).to_string() {
        return Err(CliError::Rejected(format!(
            "entry {index} was altered: its hash does not match"
        )));
    }
    // This catches a predecessor that was altered and then rehashed.
    match predecessor {
        Some(predecessor) if predecessor.hash != previous => Err(CliError::Rejected(format!(
            "entry {} was altered: entry {index} records a different hash for it",
            predecessor.index
        ))),
        _ => Ok(ChainEnd { index, hash }),
    }
}

fn into_entry(entry: Value) -> Result<Entry, CliError> {
    match entry {
        Value::Object(fields) => Ok(fields),
        _ => Err(CliError::Rejected(
            "an entry is not a JSON object".to_owned(),
        )),
    }
}

/// Verifies every entry that the cluster retains.
fn verify_cluster(
    console: &mut Console<'_>,
    client: &NodeClient,
    json: bool,
) -> Result<(), CliError> {
    let mut first = None;
    let mut last = None::<ChainEnd>;
    let mut head = None;
    for page in AuditPages::new(client, 0, "") {
        let page = page?;
        let deleted = page.deleted;
        // The cluster may delete old entries while this command reads.
        if last.as_ref().is_none_or(|last| last.index < deleted.index) {
            last = Some(deleted);
        }
        for entry in page.entries {
            let link = verify_entry(last.as_ref(), entry)?;
            first.get_or_insert(link.index);
            last = Some(link);
        }
        head = Some(page.head);
    }
    match (last, head) {
        (Some(last), Some(head)) if last.index < head.index => Err(CliError::Rejected(format!(
            "entry {} is missing: the cluster's latest entry is {}",
            last.index + 1,
            head.index
        ))),
        (Some(last), Some(head)) if last != head => Err(CliError::Rejected(format!(
            "entry {} was altered: the cluster records a different hash for its latest entry",
            last.index
        ))),
        (Some(last), _) => report_intact(console, json, first, &last),
        (None, _) => Err(CliError::Failed(
            "the cluster did not return any audit log pages".to_owned(),
        )),
    }
}

fn report_intact(
    console: &mut Console<'_>,
    json: bool,
    first: Option<u64>,
    last: &ChainEnd,
) -> Result<(), CliError> {
    if json {
        return console
            .print(&json!({"first": first, "last": last.index, "hash": last.hash}).to_string());
    }
    match first {
        Some(first) => console.print(&format!(
            "entries {first} to {} are intact; the last hash is {}",
            last.index,
            escape_text(&last.hash)
        )),
        None => console.print("the audit log has no entries"),
    }
}

/// Verifies an exported file's hash chain, then compares it with the cluster's log.
fn verify_file(
    console: &mut Console<'_>,
    target: &TargetArgs,
    file: &Path,
) -> Result<(), CliError> {
    let links = if file == Path::new("-") {
        read_links(&mut *console.input)
    } else {
        read_links(open(file)?)
    };
    let links = links.map_err(|error| with_file_context(file, error))?;
    let (Some(first), Some(last)) = (links.first(), links.last()) else {
        return Err(with_file_context(
            file,
            CliError::Rejected("there are no entries".to_owned()),
        ));
    };
    match admin_client(target).and_then(|client| compare_with_cluster(&client, &links)) {
        Ok(Ok(summary)) => console.eprint(summary),
        Ok(Err(difference)) => return Err(with_file_context(file, CliError::Rejected(difference))),
        Err(error) => console.eprint(&format!(
            "the file was not compared with the cluster: {error}"
        )),
    }
    report_intact(console, target.json, Some(first.index), last)
}

fn open(file: &Path) -> Result<File, CliError> {
    File::open(file).map_err(|error| CliError::Usage(format!("{}: {error}", file.display())))
}

fn with_file_context(file: &Path, error: CliError) -> CliError {
    match error {
        CliError::Rejected(message) => CliError::Rejected(format!("{}: {message}", file.display())),
        other => other,
    }
}

fn read_links(reader: impl Read) -> Result<Vec<ChainEnd>, CliError> {
    let chain_start = ChainEnd {
        index: 0,
        hash: AuditHash::default().to_string(),
    };
    let mut links: Vec<ChainEnd> = Vec::new();
    for (line, text) in (1..).zip(BufReader::new(reader).lines()) {
        let text =
            text.map_err(|error| CliError::Failed(format!("line {line} cannot be read: {error}")))?;
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            continue;
        }
        let entry = parse_value(text.as_bytes()).map_err(|error| {
            CliError::Rejected(format!(
                "line {line} was altered and is not valid JSON: {error}"
            ))
        })?;
        let entry = into_entry(entry)?;
        let is_first_entry = parse_link(&entry)?.index == 1;
        let predecessor = links.last().or(is_first_entry.then_some(&chain_start));
        links.push(verify_entry(predecessor, entry)?);
    }
    Ok(links)
}

/// Compares a file's entries with the cluster's log. Returns a summary, or the first difference.
fn compare_with_cluster(
    client: &NodeClient,
    links: &[ChainEnd],
) -> Result<Result<&'static str, String>, CliError> {
    let (Some(first), Some(last)) = (links.first(), links.last()) else {
        return Ok(Ok("there is nothing to compare"));
    };
    let file_link = |index: u64| links.get(usize::try_from(index.checked_sub(first.index)?).ok()?);
    let mut has_overlap = false;
    for page in AuditPages::new(client, first.index.saturating_sub(1), "") {
        let page = page?;
        let head_index = page.head.index;
        let entries = page.entries.iter().map(|entry| {
            parse_link(entry).map(|AuditLink { index, hash, .. }| ChainEnd { index, hash })
        });
        let entries = entries.collect::<Result<Vec<_>, _>>()?;
        for cluster_link in [&page.deleted]
            .into_iter()
            .chain(&entries)
            .chain([&page.head])
        {
            if let Some(link) = file_link(cluster_link.index) {
                if link != cluster_link {
                    let reason = "the cluster has a different hash for it. If the file is from another cluster, check --admin-url";
                    return Ok(Err(format!(
                        "entry {} was altered: {reason}",
                        cluster_link.index
                    )));
                }
                has_overlap = true;
            }
        }
        if head_index < last.index
            && entries
                .last()
                .is_none_or(|newest| newest.index >= head_index)
        {
            let missing_index = first.index.max(head_index + 1);
            return Ok(Err(format!(
                "entry {missing_index} is not in the cluster, whose latest entry is {head_index}; check --admin-url"
            )));
        }
        if entries
            .last()
            .is_some_and(|newest| newest.index >= last.index)
        {
            break;
        }
    }
    let no_overlap_message =
        "the cluster has already deleted these entries, so only the file itself was checked";
    Ok(Ok(if has_overlap {
        "the entries match the cluster's audit log"
    } else {
        no_overlap_message
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{AuditEntry, AuditRecord, Timestamp};
    use proptest::prelude::*;

    /// Builds an export of `count` entries, starting at index `first`.
    fn export_lines(first: u64, count: u64) -> Vec<String> {
        let mut lines = Vec::new();
        let mut last = AuditHash::default();
        for index in 1..first + count {
            let record = AuditRecord {
                at: Timestamp(1_767_261_600_000 + index),
                key_name: "root".to_owned(),
                key_id: None,
                client: "127.0.0.1".to_owned(),
                method: "POST".to_owned(),
                path: "/v1/sessions/revoke".to_owned(),
                target: Some(format!("user_id {index}")),
                reason: None,
                request_id: format!("r-{index}"),
                status: 200,
                code: None,
                count: 1,
            };
            let entry = AuditEntry::chain_after(index - 1, last, record);
            last = entry.hash;
            if index >= first {
                let mut fields =
                    into_entry(serde_json::from_str(&entry.canonical_json()).unwrap()).unwrap();
                fields.insert("hash".to_owned(), json!(entry.hash.to_string()));
                lines.push(to_canonical_string(&fields));
            }
        }
        lines
    }

    fn verify(lines: &[String]) -> Result<usize, String> {
        read_links(lines.join("\n").as_bytes())
            .map(|links| links.len())
            .map_err(|error| error.to_string())
    }

    proptest! {
        #[test]
        fn detects_single_altered_character(first in 1_u64..4, line in 0_usize..8, offset: prop::sample::Index, replacement in "[a-z0-9]") {
            let mut lines = export_lines(first, 8);
            prop_assert_eq!(verify(&lines), Ok(8));
            let offset = offset.index(lines[line].len());
            prop_assume!(lines[line][offset..=offset] != replacement);
            lines[line].replace_range(offset..=offset, &replacement);
            prop_assert!(verify(&lines).is_err(), "{}", lines[line]);
        }

        #[test]
        fn detects_missing_and_swapped_entries(first in 1_u64..4, i in 0_usize..8, j in 0_usize..8) {
            let lines = export_lines(first, 8);
            if i != j {
                let mut swapped = lines.clone();
                swapped.swap(i, j);
                prop_assert!(verify(&swapped).is_err());
            }
            // A missing first or last entry can't be detected from the file alone.
            if (1..7).contains(&i) {
                let mut shorter = lines;
                shorter.remove(i);
                let expected = format!("entry {} is missing", first + i as u64);
                prop_assert!(verify(&shorter).is_err_and(|error| error.contains(&expected)));
            }
        }
    }

    #[test]
    fn detects_altered_entry_with_recomputed_hash() {
        let mut lines = export_lines(1, 5);
        let mut forged = into_entry(serde_json::from_str(&lines[2]).unwrap()).unwrap();
        forged.remove("hash");
        forged.insert("target".to_owned(), json!("user_id 4711"));
        let hash = AuditHash::from_text(&to_canonical_string(&forged)).to_string();
        forged.insert("hash".to_owned(), json!(hash));
        lines[2] = to_canonical_string(&forged);
        assert_eq!(
            verify(&lines).unwrap_err(),
            "entry 3 was altered: entry 4 records a different hash for it"
        );
        assert_eq!(
            verify(&export_lines(1, 5)[1..]),
            Ok(4),
            "an export need not start at index 1"
        );
        assert!(verify(&["{}".to_owned()]).is_err() && verify(&["x".to_owned()]).is_err());
    }
}
