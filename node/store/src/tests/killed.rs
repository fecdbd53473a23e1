//! Tests that acknowledged writes survive when the process is killed.

use super::*;
use std::collections::BTreeMap;
use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::Receiver;

/// Passes the data directory to the child process.
const DIR: &str = "CURFEW_TEST_KILLED_DIR";
const IN_FLIGHT: usize = 3;

const KEYS: u64 = 100;

/// The latest writes that the child has acknowledged on stdout.
#[derive(Default, Debug)]
struct Acknowledged {
    entry: Option<u64>,
    vote: u64,
    tables: Option<u64>,
}

impl Acknowledged {
    /// Records a line of the child's output, and returns whether it was an acknowledgment.
    fn hear(&mut self, line: &str) -> bool {
        let mut words = line
            .split(' ')
            .skip_while(|word| *word != "acknowledged")
            .skip(1);
        let (Some(what), Some(number)) = (
            words.next(),
            words.next().and_then(|number| number.parse().ok()),
        ) else {
            return false;
        };
        match what {
            "entry" => self.entry = Some(number),
            "vote" => self.vote = number,
            "tables" => self.tables = Some(number),
            _ => return false,
        }
        true
    }
}

fn acknowledge(what: &str, number: u64) {
    // Write directly to stdout, because the test harness would buffer the output.
    let _ = std::io::stdout()
        .lock()
        .write_all(format!("acknowledged {what} {number}\n").as_bytes());
}

/// Builds the entry for `index`. Payload sizes vary up to several chunks.
pub(super) fn entry(index: u64) -> LogEntry {
    let payload = vec![index as u8; (index * 37 % 14_000) as usize];
    LogEntry {
        at: at(index),
        payload: Payload::Command(payload.into()),
    }
}

pub(super) fn row_of(index: u64) -> Row {
    row(index % KEYS, Some(index.to_be_bytes().to_vec()))
}

fn worker() -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command
        .args([
            "tests::killed::acknowledged_writes_survive_a_kill",
            "--exact",
            "--nocapture",
        ])
        .stdout(Stdio::piped());
    command
}

/// The child process's main loop.
fn work_until_killed(dir: PathBuf) {
    let settings = DataSettings {
        data_dir: dir,
        ballast_bytes: 0,
        log_tail_entries: 20,
        ..DataSettings::default()
    };
    let opened = Store::open(&settings, STORE).unwrap();
    let mut next = opened.log.state().last.map_or(0, |last| last.index + 1);
    // Replay the entries that are missing from the tables.
    let missed = load(&opened.tables)
        .1
        .last_applied
        .map_or(0, |applied| applied.index + 1)..next;
    if !missed.is_empty() {
        block_on(
            opened
                .tables
                .write(at(next - 1), None, missed.map(row_of).collect()),
        )
        .unwrap();
    }
    let (reported, endings) = channel();
    (0..IN_FLIGHT).for_each(|_| reported.send(()).unwrap());
    for turn in 1.. {
        next = work(&opened, next, turn, &reported, &endings);
    }
}

/// Writes a batch of entries starting at `next_index`, and returns the index after it.
fn work(
    opened: &Opened,
    next: u64,
    turn: u64,
    reported: &std::sync::mpsc::Sender<()>,
    endings: &Receiver<()>,
) -> u64 {
    endings.recv().unwrap();
    let end = next + 1 + turn % 7;
    let done = reported.clone();
    let answer = move |result: Result<(), StoreError>| {
        result.unwrap();
        acknowledge("entry", end - 1);
        // The receiver may be dropped before the last appends complete.
        let _ = done.send(());
    };
    block_on(opened.log.append((next..end).map(entry).collect(), answer)).unwrap();
    opened.log.save_committed(Some(at(end - 1)));
    block_on(
        opened
            .tables
            .write(at(end - 1), None, (next..end).map(row_of).collect()),
    )
    .unwrap();
    if turn.is_multiple_of(5) {
        let term = opened.log.vote().map_or(0, |vote| vote.term) + 1;
        block_on(opened.log.save_vote(Vote {
            term,
            node: 1,
            committed: false,
        }))
        .unwrap();
        acknowledge("vote", term);
    }
    if turn.is_multiple_of(8) {
        let synced = block_on(opened.tables.sync()).unwrap();
        assert_eq!(synced, Some(at(end - 1)));
        acknowledge("tables", end - 1);
    }
    if turn.is_multiple_of(12) && end > 60 {
        block_on(opened.log.purge(at(end - 50))).unwrap();
    }
    end
}

/// Kills the child after `ack_count` acknowledgments, then reads its remaining output.
fn kill_after(mut child: Child, acknowledgements: usize, known: &mut Acknowledged) {
    let mut heard = 0;
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        heard += usize::from(known.hear(&line.unwrap()));
        if heard == acknowledgements {
            child.kill().unwrap();
        }
    }
    child.wait().unwrap();
    assert!(heard >= acknowledgements, "the child ended on its own");
}

#[test]
fn acknowledged_writes_survive_a_kill() {
    if let Some(dir) = env::var_os(DIR) {
        return work_until_killed(dir.into());
    }
    for home in Home::of_each_format() {
        let mut known = Acknowledged::default();
        for acknowledgements in [1, 30, 3, 75, 200] {
            let child = worker().env(DIR, home.settings().data_dir).spawn().unwrap();
            kill_after(child, acknowledgements, &mut known);

            let opened = home.open().unwrap();
            let LogBounds { last_purged, last } = opened.log.state();
            let (first, end) = (
                last_purged.map_or(0, |purged| purged.index + 1),
                last.map_or(0, |last| last.index + 1),
            );
            assert!(
                known.entry < Some(end),
                "{known:?}, and the log ends before {end}"
            );
            assert_eq!(
                block_on(opened.log.read(0..end)).unwrap(),
                (first..end).map(entry).collect::<Vec<_>>()
            );
            assert!(
                opened.log.vote().map_or(0, |vote| vote.term) >= known.vote,
                "{known:?}, and the vote is {:?}",
                opened.log.vote()
            );
            let (rows, meta) = load(&opened.tables);
            let applied = meta.last_applied.map(|applied| applied.index);
            assert!(
                applied >= known.tables,
                "{known:?}, and the tables end at {applied:?}"
            );
            let newest = (0..=applied.unwrap_or(0))
                .rev()
                .take(KEYS as usize)
                .map(row_of);
            let expected: BTreeMap<_, _> = newest
                .map(|row| (row.key, row.value.unwrap().to_vec()))
                .collect();
            assert_eq!(
                rows.into_iter().collect::<BTreeMap<_, _>>(),
                if applied.is_some() {
                    expected
                } else {
                    BTreeMap::new()
                }
            );
        }
    }
}
