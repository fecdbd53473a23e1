use super::*;
use curfew_model::as_text::AsText;
use curfew_model::domain::{ClusterId, Position, Timestamp};
use proptest::prelude::*;
use std::fs;

fn position(index: u64) -> Position {
    Position {
        cluster: ClusterId(0x7f3a_c210),
        index,
    }
}

fn part(after: u64, to: u64) -> ExportPart {
    ExportPart {
        after: AsText(position(after)),
        position: AsText(position(to)),
        until: AsText(Timestamp(1_767_261_600_000 + to)),
        revocations: vec![ExportedRevocation::All { rev_below: to }],
        sessions: Vec::new(),
        early_ends: Some(Vec::new()),
        stored_sessions_below: None,
        api_keys: Some(Vec::new()),
        policy: ExportedPolicy {
            version: 1,
            session_ttl_max_ms: 9,
            idle_timeout_max_ms: None,
            of_all: true,
        },
    }
}

/// Returns the lines of an export that covers log indexes 10 to 40.
fn exported() -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("export");
    let mut file = ExportFile::create(&path, position(10)).unwrap();
    for after in [10, 20, 30] {
        file.append(part(after, after + 10)).unwrap();
    }
    fs::read_to_string(&path)
        .unwrap()
        .lines()
        .map(|line| format!("{line}\n"))
        .collect()
}

/// Reads all lines, and returns the index at which the export ends.
fn read(lines: &[String]) -> Result<u64, ExportError> {
    let text = lines.concat();
    let mut lines = ExportLines::begin(text.as_bytes())?;
    while lines.next_part()?.is_some() {}
    Ok(lines.position.index)
}

#[test]
fn missing_and_moved_lines_are_found() {
    let lines = exported();
    assert_eq!(read(&lines).unwrap(), 40);
    assert!(matches!(
        read(&[&lines[..2], &lines[3..]].concat()),
        Err(ExportError::Gap(3))
    ));
    let [head, one, two, three] = &lines[..] else {
        panic!("{lines:?}")
    };
    let moved = [head, two, one, three].map(String::clone);
    assert!(matches!(read(&moved), Err(ExportError::Gap(2))));
    assert!(matches!(read(&lines[1..]), Err(ExportError::Foreign)));
    let newer = lines[0].replace("\"curfew_revocations\":1", "\"curfew_revocations\":2");
    assert!(matches!(read(&[newer]), Err(ExportError::Newer(2))));
}

#[test]
fn interrupted_export_is_continued() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("export");
    assert!(ExportFile::open(&path).unwrap().is_none());
    let lines = exported();
    fs::write(&path, lines[..3].concat() + &lines[3][..30]).unwrap();
    let mut file = ExportFile::open(&path).unwrap().unwrap();
    assert_eq!(file.position, position(30));
    assert!(
        ExportFile::open(&path).is_err_and(|error| error.to_string().contains("another process"))
    );
    assert!(!file.is_news(&ExportPart {
        revocations: Vec::new(),
        ..part(30, 40)
    }));
    file.append(part(30, 40)).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), lines.concat());
}

proptest! {
    #[test]
    fn altered_character_is_found(line in 0_usize..4, at: prop::sample::Index, letter in "[a-z0-9]") {
        let mut lines = exported();
        let at = at.index(lines[line].len() - 1);
        prop_assume!(lines[line][at..=at] != letter);
        lines[line].replace_range(at..=at, &letter);
        prop_assert!(read(&lines).is_err(), "{}", lines[line]);
    }

    #[test]
    fn no_text_makes_reading_panic(lines in prop::collection::vec(".*", 0..5)) {
        let lines: Vec<String> = lines.into_iter().map(|line| line + "\n").collect();
        prop_assert!(read(&lines).is_err());
    }
}
