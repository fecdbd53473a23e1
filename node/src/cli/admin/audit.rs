//! `curfew audit list|export|verify`.
//!
//! An export contains one JSON entry per line. `hash` is the SHA-256 hash of the entry's other
//! fields, and `previous` is the hash of the preceding entry, so an altered, missing, or reordered
//! line can be detected without contacting a node.

use crate::cli::Console;
use crate::cli::args::{AuditArgs, AuditVerb, TargetArgs};
use crate::cli::client::http::{NodeClient, segment, unreadable};
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, clean, word};
use curfew_http::types::{AuditLink, AuditPage, AuditShape, ChainEnd};
use curfew_model::domain::AuditHash;
use curfew_service::json::{canonical, read_value};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

const PATH: &str = "/admin/v1/audit";
const PAGE: u64 = 1_000;

pub(crate) fn run(console: &mut Console<'_>, args: AuditArgs) -> Result<(), CliError> {
    let AuditArgs { target, verb } = args;
    match verb {
        AuditVerb::List {
            limit,
            after,
            key_name,
        } => list(console, &target, limit, after, key_name.as_deref()),
        AuditVerb::Export { after } => export(console, &client(&target)?, after),
        AuditVerb::Verify { file: None } => verify_cluster(console, &client(&target)?, target.json),
        AuditVerb::Verify { file: Some(file) } => verify_file(console, &target, &file),
    }
}

fn client(target: &TargetArgs) -> Result<NodeClient, CliError> {
    Ok(NodeClient::new(target.admin()?, target.api_key()?))
}

/// An entry with every field that the node sent, including fields from a later release, because the
/// hash covers all of them.
type Entry = Map<String, Value>;

/// An iterator over pages of the audit log.
struct AuditPages<'a> {
    client: &'a NodeClient,
    next: Option<String>,
    more: String,
}

impl<'a> AuditPages<'a> {
    fn after(client: &'a NodeClient, after: u64, limit: u64, key_name: Option<&str>) -> Self {
        let key_name = key_name
            .map(|name| format!("&key_name={}", segment(name)))
            .unwrap_or_default();
        let more = format!("&limit={limit}{key_name}");
        Self {
            client,
            next: Some(format!("after={after}{more}")),
            more,
        }
    }
}

impl Iterator for AuditPages<'_> {
    type Item = Result<AuditPage<Entry>, CliError>;

    fn next(&mut self) -> Option<Self::Item> {
        let query = self.next.take()?;
        let answer = self.client.get(&format!("{PATH}?{query}"));
        let page: Self::Item = answer.and_then(|answer| answer.read());
        if let Ok(page) = &page {
            let cursor = page.next_cursor.as_deref().map(segment);
            self.next = cursor.map(|cursor| format!("cursor={cursor}{}", self.more));
        }
        Some(page)
    }
}

/// Lists the newest entries, or those after an index.
fn list(
    console: &mut Console<'_>,
    target: &TargetArgs,
    limit: u64,
    after: Option<u64>,
    key_name: Option<&str>,
) -> Result<(), CliError> {
    let client = client(target)?;
    let from = match (after, key_name) {
        (Some(after), _) => after,
        (None, Some(_)) => 0,
        (None, None) => {
            let page: AuditPage<Entry> = client.get(&format!("{PATH}?limit=1"))?.read()?;
            page.head.index.saturating_sub(limit)
        }
    };
    let (keep, mut entries) = (usize::try_from(limit).unwrap_or(usize::MAX), Vec::new());
    for page in AuditPages::after(&client, from, PAGE, key_name) {
        entries.extend(page?.entries);
        if after.is_some() && entries.len() >= keep {
            entries.truncate(keep);
            break;
        }
        entries.drain(..entries.len().saturating_sub(keep));
    }
    if target.json {
        return console.print(&json!({ "entries": entries }).to_string());
    }
    let entries: Result<Vec<_>, _> = entries.iter().map(AuditShape::deserialize).collect();
    console.print(&show::list(
        &entries.map_err(unreadable)?,
        &[
            ("index", |it| word(&it.link.index)),
            ("at", |it| word(&it.at)),
            ("key", |it| word(&it.key_name)),
            ("client", |it| word(&it.client)),
            ("call", |it| clean(&format!("{} {}", it.method, it.path))),
            ("target", |it| word(&it.target)),
            ("reason", |it| word(&it.reason)),
            ("status", |it| match &it.code {
                Some(code) => format!("{} {}", it.status, clean(code)),
                None => word(&it.status),
            }),
            ("count", |it| word(&it.count)),
            ("request", |it| word(&it.request_id)),
        ],
    ))
}

/// Prints the entries after an index as JSON Lines.
fn export(console: &mut Console<'_>, client: &NodeClient, after: u64) -> Result<(), CliError> {
    let mut next = after;
    for page in AuditPages::after(client, after, PAGE, None) {
        let page = page?;
        let deleted = page.deleted.index;
        if deleted > next {
            console.note(&format!(
                "the cluster has already deleted entries {} to {deleted}, so they are missing from this export",
                next + 1
            ));
        }
        let last = page.entries.last().map(link_of).transpose()?;
        next = last.map_or(next.max(deleted), |last| last.index);
        let lines: Vec<String> = page.entries.iter().map(canonical).collect();
        if !lines.is_empty() {
            console.print(&lines.join("\n"))?;
        }
    }
    Ok(())
}

fn link_of(entry: &Entry) -> Result<AuditLink, CliError> {
    AuditLink::deserialize(entry).map_err(|_| {
        CliError::Refused(
            "an entry is missing its index, its hash, or the hash of the previous entry".to_owned(),
        )
    })
}

/// Verifies an entry's hash and its link to `predecessor`, if known. Returns the new end of the
/// chain.
fn append(before: Option<&ChainEnd>, mut entry: Entry) -> Result<ChainEnd, CliError> {
    let AuditLink {
        index,
        previous,
        hash,
    } = link_of(&entry)?;
    if let Some(next) = before.map(|before| before.index.saturating_add(1))
        && index != next
    {
        let missing = format!("entry {next} is missing: found entry {index} instead");
        return Err(CliError::Refused(missing));
    }
    entry.remove("hash");
    if hash != AuditHash::from_text(&canonical(&entry)).to_string() {
        return Err(CliError::Refused(format!(
            "entry {index} was altered: its hash does not match"
        )));
    }
    // This catches a predecessor that was altered and then rehashed.
    match before {
        Some(before) if before.hash != previous => Err(CliError::Refused(format!(
            "entry {} was altered: entry {index} records a different hash for it",
            before.index
        ))),
        _ => Ok(ChainEnd { index, hash }),
    }
}

fn object(entry: Value) -> Result<Entry, CliError> {
    match entry {
        Value::Object(members) => Ok(members),
        _ => Err(CliError::Refused(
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
    let (mut first, mut last) = (None, None::<ChainEnd>);
    let mut head = None;
    for page in AuditPages::after(client, 0, PAGE, None) {
        let page = page?;
        let deleted = page.deleted;
        // The cluster may delete old entries while this command reads.
        if last.as_ref().is_none_or(|last| last.index < deleted.index) {
            last = Some(deleted);
        }
        for entry in page.entries {
            let link = append(last.as_ref(), entry)?;
            first.get_or_insert(link.index);
            last = Some(link);
        }
        head = Some(page.head);
    }
    match (last, head) {
        (Some(last), Some(head)) if last.index < head.index => Err(CliError::Refused(format!(
            "entry {} is missing: the cluster's latest entry is {}",
            last.index + 1,
            head.index
        ))),
        (Some(last), Some(head)) if last != head => Err(CliError::Refused(format!(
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
            clean(&last.hash)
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
    let links = links.map_err(|error| in_file(file, error))?;
    let (Some(first), Some(last)) = (links.first(), links.last()) else {
        return Err(in_file(
            file,
            CliError::Refused("there are no entries".to_owned()),
        ));
    };
    match client(target).and_then(|client| compare(&client, &links)) {
        Ok(Ok(compared)) => console.note(compared),
        Ok(Err(difference)) => return Err(in_file(file, CliError::Refused(difference))),
        Err(error) => console.note(&format!(
            "the file was not compared with the cluster: {error}"
        )),
    }
    report_intact(console, target.json, Some(first.index), last)
}

fn open(file: &Path) -> Result<File, CliError> {
    File::open(file).map_err(|error| CliError::Usage(format!("{}: {error}", file.display())))
}

fn in_file(file: &Path, error: CliError) -> CliError {
    match error {
        CliError::Refused(what) => CliError::Refused(format!("{}: {what}", file.display())),
        other => other,
    }
}

fn read_links(from: impl Read) -> Result<Vec<ChainEnd>, CliError> {
    let beginning = ChainEnd {
        index: 0,
        hash: AuditHash::default().to_string(),
    };
    let mut links: Vec<ChainEnd> = Vec::new();
    for (line, text) in (1..).zip(BufReader::new(from).lines()) {
        let text =
            text.map_err(|error| CliError::Failed(format!("line {line} cannot be read: {error}")))?;
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            continue;
        }
        let entry = read_value(text.as_bytes()).map_err(|error| {
            CliError::Refused(format!(
                "line {line} was altered and is not valid JSON: {error}"
            ))
        })?;
        let entry = object(entry)?;
        let is_first_of_all = link_of(&entry)?.index == 1;
        let before = links.last().or(is_first_of_all.then_some(&beginning));
        links.push(append(before, entry)?);
    }
    Ok(links)
}

/// Compares a file's entries with the cluster's log. Returns a summary, or the first difference.
fn compare(
    client: &NodeClient,
    links: &[ChainEnd],
) -> Result<Result<&'static str, String>, CliError> {
    let (Some(first), Some(last)) = (links.first(), links.last()) else {
        return Ok(Ok("there is nothing to compare"));
    };
    let in_file = |index: u64| links.get(usize::try_from(index.checked_sub(first.index)?).ok()?);
    let mut is_compared = false;
    for page in AuditPages::after(client, first.index.saturating_sub(1), PAGE, None) {
        let page = page?;
        let end = page.head.index;
        let entries = page.entries.iter().map(|entry| {
            link_of(entry).map(|AuditLink { index, hash, .. }| ChainEnd { index, hash })
        });
        let entries = entries.collect::<Result<Vec<_>, _>>()?;
        for real in [&page.deleted]
            .into_iter()
            .chain(&entries)
            .chain([&page.head])
        {
            if let Some(link) = in_file(real.index) {
                if link != real {
                    let why = "the cluster has a different hash for it. If the file is from another cluster, check --admin-url";
                    return Ok(Err(format!("entry {} was altered: {why}", real.index)));
                }
                is_compared = true;
            }
        }
        if end < last.index && entries.last().is_none_or(|newest| newest.index >= end) {
            let beyond = first.index.max(end + 1);
            return Ok(Err(format!(
                "entry {beyond} is not in the cluster, whose latest entry is {end}; check --admin-url"
            )));
        }
        if entries
            .last()
            .is_some_and(|newest| newest.index >= last.index)
        {
            break;
        }
    }
    let only_file =
        "the cluster has already deleted these entries, so only the file itself was checked";
    Ok(Ok(if is_compared {
        "the entries match the cluster's audit log"
    } else {
        only_file
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{AuditEntry, AuditRecord, Timestamp};
    use proptest::prelude::*;

    /// Builds an export of `count` entries, starting at index `first`.
    fn exported(first: u64, count: u64) -> Vec<String> {
        let (mut lines, mut last) = (Vec::new(), AuditHash::default());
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
            let entry = AuditEntry::after(index - 1, last, record);
            last = entry.hash;
            if index >= first {
                let mut members = object(serde_json::from_str(&entry.text()).unwrap()).unwrap();
                members.insert("hash".to_owned(), json!(entry.hash.to_string()));
                lines.push(canonical(&members));
            }
        }
        lines
    }

    fn read(lines: &[String]) -> Result<usize, String> {
        read_links(lines.join("\n").as_bytes())
            .map(|links| links.len())
            .map_err(|error| error.to_string())
    }

    proptest! {
        #[test]
        fn one_altered_character_is_found(first in 1_u64..4, line in 0_usize..8, at: prop::sample::Index, letter in "[a-z0-9]") {
            let mut lines = exported(first, 8);
            prop_assert_eq!(read(&lines), Ok(8));
            let at = at.index(lines[line].len());
            prop_assume!(lines[line][at..=at] != letter);
            lines[line].replace_range(at..=at, &letter);
            prop_assert!(read(&lines).is_err(), "{}", lines[line]);
        }

        #[test]
        fn missing_and_swapped_entries_are_found(first in 1_u64..4, one in 0_usize..8, other in 0_usize..8) {
            let lines = exported(first, 8);
            if one != other {
                let mut swapped = lines.clone();
                swapped.swap(one, other);
                prop_assert!(read(&swapped).is_err());
            }
            // A missing first or last entry can't be detected from the file alone.
            if (1..7).contains(&one) {
                let mut shorter = lines;
                shorter.remove(one);
                let missing = format!("entry {} is missing", first + one as u64);
                prop_assert!(read(&shorter).is_err_and(|error| error.contains(&missing)));
            }
        }
    }

    #[test]
    fn next_entry_reveals_a_recalculated_hash() {
        let mut lines = exported(1, 5);
        let mut forged = object(serde_json::from_str(&lines[2]).unwrap()).unwrap();
        forged.remove("hash");
        forged.insert("target".to_owned(), json!("user_id 4711"));
        let hash = AuditHash::from_text(&canonical(&forged)).to_string();
        forged.insert("hash".to_owned(), json!(hash));
        lines[2] = canonical(&forged);
        assert_eq!(
            read(&lines).unwrap_err(),
            "entry 3 was altered: entry 4 records a different hash for it"
        );
        assert_eq!(
            read(&exported(1, 5)[1..]),
            Ok(4),
            "an export may begin later"
        );
        assert!(read(&["{}".to_owned()]).is_err() && read(&["x".to_owned()]).is_err());
    }
}
