use super::*;
use curfew_model::domain::{ClusterId, Position, Timestamp};
use curfew_model::serde_string::AsText;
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
fn sample_export() -> Vec<String> {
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
    let mut reader = ExportReader::new(text.as_bytes())?;
    while reader.next_part()?.is_some() {}
    Ok(reader.position.index)
}

#[test]
fn detects_missing_and_reordered_lines() {
    let lines = sample_export();
    assert_eq!(read(&lines).unwrap(), 40);
    assert!(matches!(
        read(&[&lines[..2], &lines[3..]].concat()),
        Err(ExportError::Gap(3))
    ));
    let [header, first, second, third] = &lines[..] else {
        panic!("{lines:?}")
    };
    let reordered = [header, second, first, third].map(String::clone);
    assert!(matches!(read(&reordered), Err(ExportError::Gap(2))));
    assert!(matches!(read(&lines[1..]), Err(ExportError::NotAnExport)));
    let newer = lines[0].replace("\"curfew_revocations\":1", "\"curfew_revocations\":2");
    assert!(matches!(
        read(&[newer]),
        Err(ExportError::UnsupportedVersion(2))
    ));
}

#[test]
fn interrupted_export_can_be_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("export");
    assert!(ExportFile::open(&path).unwrap().is_none());
    let lines = sample_export();
    fs::write(&path, lines[..3].concat() + &lines[3][..30]).unwrap();
    let mut file = ExportFile::open(&path).unwrap().unwrap();
    assert_eq!(file.position, position(30));
    assert!(
        ExportFile::open(&path).is_err_and(|error| error.to_string().contains("another process"))
    );
    assert!(!file.has_changes(&ExportPart {
        revocations: Vec::new(),
        ..part(30, 40)
    }));
    file.append(part(30, 40)).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), lines.concat());
}

proptest! {
    #[test]
    fn detects_altered_character(line in 0_usize..4, offset: prop::sample::Index, replacement in "[a-z0-9]") {
        let mut lines = sample_export();
        let offset = offset.index(lines[line].len() - 1);
        prop_assume!(lines[line][offset..=offset] != replacement);
        lines[line].replace_range(offset..=offset, &replacement);
        prop_assert!(read(&lines).is_err(), "{}", lines[line]);
    }

    #[test]
    fn arbitrary_input_is_rejected_without_panic(lines in prop::collection::vec(".*", 0..5)) {
        let lines: Vec<String> = lines.into_iter().map(|line| line + "\n").collect();
        prop_assert!(read(&lines).is_err());
    }
}
