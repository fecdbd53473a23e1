//! Tests that acknowledged writes survive when the process is killed.

use super::*;
use std::collections::BTreeMap;
use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::Receiver;

/// Passes the data directory to the child process.
const DATA_DIR_ENV: &str = "CURFEW_TEST_KILLED_DIR";
const IN_FLIGHT_APPENDS_MAX: usize = 3;

const KEY_COUNT: u64 = 100;

/// The latest writes that the child has acknowledged on stdout.
#[derive(Default, Debug)]
struct AcknowledgedWrites {
    entry: Option<u64>,
    vote: u64,
    tables: Option<u64>,
}

impl AcknowledgedWrites {
    /// Records a line of the child's output, and returns whether it was an acknowledgment.
    fn record_line(&mut self, line: &str) -> bool {
        let mut words = line
            .split(' ')
            .skip_while(|word| *word != "acknowledged")
            .skip(1);
        let (Some(kind), Some(number)) = (
            words.next(),
            words.next().and_then(|number| number.parse().ok()),
        ) else {
            return false;
        };
        match kind {
            "entry" => self.entry = Some(number),
            "vote" => self.vote = number,
            "tables" => self.tables = Some(number),
            _ => return false,
        }
        true
    }
}

fn acknowledge(kind: &str, number: u64) {
    // Write directly to stdout, because the test harness would buffer the output.
    let _ = std::io::stdout()
        .lock()
        .write_all(format!("acknowledged {kind} {number}\n").as_bytes());
}

/// Builds the entry for `index`. Payload sizes vary up to several chunks.
pub(super) fn entry(index: u64) -> LogEntry {
    let payload = vec![index as u8; (index * 37 % 14_000) as usize];
    LogEntry {
        pos: log_pos(index),
        payload: Payload::Command(payload.into()),
    }
}

pub(super) fn row_for_entry(index: u64) -> Row {
    row(index % KEY_COUNT, Some(index.to_be_bytes().to_vec()))
}

fn child_command() -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command
        .args([
            "tests::crash::acknowledged_writes_survive_a_kill",
            "--exact",
            "--nocapture",
        ])
        .stdout(Stdio::piped());
    command
}

/// The child process's main loop.
fn write_until_killed(dir: PathBuf) {
    let settings = DataSettings {
        data_dir: dir,
        ballast_bytes: 0,
        log_tail_entries: 20,
        ..DataSettings::default()
    };
    let store = Store::open(&settings, STORE_ID).unwrap();
    let mut next_index = store.log.bounds().last.map_or(0, |last| last.index + 1);
    // Replay the entries that are missing from the tables.
    let unapplied = load(&store.tables)
        .1
        .last_applied
        .map_or(0, |applied| applied.index + 1)..next_index;
    if !unapplied.is_empty() {
        block_on(store.tables.write(
            log_pos(next_index - 1),
            None,
            unapplied.map(row_for_entry).collect(),
        ))
        .unwrap();
    }
    let (permit_tx, permit_rx) = channel();
    (0..IN_FLIGHT_APPENDS_MAX).for_each(|_| permit_tx.send(()).unwrap());
    for iteration in 1..=u64::MAX {
        next_index = write_batch(&store, next_index, iteration, &permit_tx, &permit_rx);
    }
}

/// Writes a batch of entries starting at `next_index`, and returns the index after it.
fn write_batch(
    store: &OpenStore,
    next_index: u64,
    iteration: u64,
    permit_tx: &std::sync::mpsc::Sender<()>,
    permit_rx: &Receiver<()>,
) -> u64 {
    permit_rx.recv().unwrap();
    let end = next_index + 1 + iteration % 7;
    let permit_tx = permit_tx.clone();
    let callback = move |result: Result<(), StoreError>| {
        result.unwrap();
        acknowledge("entry", end - 1);
        // The receiver may be dropped before the last appends complete.
        let _ = permit_tx.send(());
    };
    block_on(
        store
            .log
            .append((next_index..end).map(entry).collect(), callback),
    )
    .unwrap();
    store.log.save_committed(Some(log_pos(end - 1)));
    block_on(store.tables.write(
        log_pos(end - 1),
        None,
        (next_index..end).map(row_for_entry).collect(),
    ))
    .unwrap();
    if iteration.is_multiple_of(5) {
        let term = store.log.vote().map_or(0, |vote| vote.term) + 1;
        block_on(store.log.save_vote(Vote {
            term,
            node: 1,
            committed: false,
        }))
        .unwrap();
        acknowledge("vote", term);
    }
    if iteration.is_multiple_of(8) {
        let synced = block_on(store.tables.sync()).unwrap();
        assert_eq!(synced, Some(log_pos(end - 1)));
        acknowledge("tables", end - 1);
    }
    if iteration.is_multiple_of(12) && end > 60 {
        block_on(store.log.purge(log_pos(end - 50))).unwrap();
    }
    end
}

/// Kills the child after `ack_count` acknowledgments, then reads its remaining output.
fn kill_after(mut child: Child, ack_count: usize, acked: &mut AcknowledgedWrites) {
    let mut received = 0;
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        received += usize::from(acked.record_line(&line.unwrap()));
        if received == ack_count {
            child.kill().unwrap();
        }
    }
    child.wait().unwrap();
    assert!(received >= ack_count, "the child exited early");
}

#[test]
fn acknowledged_writes_survive_a_kill() {
    if let Some(dir) = env::var_os(DATA_DIR_ENV) {
        return write_until_killed(dir.into());
    }
    let test_dir = TestDir::new();
    let mut acked = AcknowledgedWrites::default();
    for ack_count in [1, 30, 3, 75, 200] {
        let child = child_command()
            .env(DATA_DIR_ENV, test_dir.settings().data_dir)
            .spawn()
            .unwrap();
        kill_after(child, ack_count, &mut acked);

        let store = test_dir.open().unwrap();
        let LogBounds { last_purged, last } = store.log.bounds();
        let first = last_purged.map_or(0, |purged| purged.index + 1);
        let end = last.map_or(0, |last| last.index + 1);
        assert!(
            acked.entry < Some(end),
            "{acked:?}, and the log ends before {end}"
        );
        assert_eq!(
            block_on(store.log.read(0..end)).unwrap(),
            (first..end).map(entry).collect::<Vec<_>>()
        );
        assert!(
            store.log.vote().map_or(0, |vote| vote.term) >= acked.vote,
            "{acked:?}, and the vote is {:?}",
            store.log.vote()
        );
        let (rows, meta) = load(&store.tables);
        let applied = meta.last_applied.map(|applied| applied.index);
        assert!(
            applied >= acked.tables,
            "{acked:?}, and the tables end at {applied:?}"
        );
        let latest_rows = (0..=applied.unwrap_or(0))
            .rev()
            .take(KEY_COUNT as usize)
            .map(row_for_entry);
        let expected: BTreeMap<_, _> = latest_rows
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
