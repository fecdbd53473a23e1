//! Runs the same operations on two clusters, the second of which has ten times as many sessions.
//! Only one cluster runs at a time, with two voters, to limit memory usage.

mod freshness;
mod generator;
mod operator;

use crate::BenchError;
use crate::populated_node::idle_memory_bytes;
use crate::progress::{ProgressPrinter, format_thousands};
use crate::report_line::{ReportLine, Unit};
use crate::rounds::{Bench, ms_since};
use crate::throughput::{Completed, CpuMeter, Load as _};
use cluster_tests::clock::now_us;
use freshness::{FreshnessMonitor, StaleCounts};
use operator::{Application, NODES, Operator};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use test_support::{retry_until_ok, retry_with_timeout, wait_until};

const LARGE_APPLICATION: &str = "large";
/// Marking millions of revoked sessions takes minutes, so `--rounds` limits how long it is watched.
const MARKING_SECONDS_PER_ROUND: u64 = 10;

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<ReportLine>, BenchError> {
    let mut results = Results {
        progress: bench.progress,
        sessions: bench.options.scale_sessions(),
        values: Vec::new(),
        lines: Vec::new(),
    };
    measure_cluster(bench, &mut results)?;
    results.sessions *= 10;
    measure_cluster(bench, &mut results)?;
    Ok(results.lines)
}

fn measure_cluster(bench: &Bench<'_>, results: &mut Results) -> Result<(), BenchError> {
    let operator = Operator::launch(bench.options);
    let nodes = &operator.nodes;
    let large = operator.add_application(LARGE_APPLICATION)?;
    let other = operator.add_application("other")?;
    let empty_bytes = idle_memory_bytes(nodes)?;

    restore(&operator, &large, results)?;
    nodes.terminate(1);
    results.time("restart, until the node is ready", || {
        nodes.start(1);
        operator.wait_until_ready(1)
    })?;
    let bytes = (idle_memory_bytes(nodes)? - empty_bytes) / results.sessions as f64;
    results.record("memory per session after the restart", Unit::Bytes, bytes);
    add_member(&operator, results)?;

    let unaffected = operator.log_in(&other, generator::TEMPLATE_USER);
    let monitor = FreshnessMonitor::start(nodes, &other)?;
    let stale = monitor.watch(|| back_up(&operator, results))?;
    results.record_stale("the snapshot and backup", stale);
    let stale = monitor.watch(|| {
        revoke(&operator, &large, results)?;
        watch_marking(&operator, bench.options.rounds(), results)
    })?;
    results.record_stale("the revocation and marking", stale);

    let response = operator.authenticate(1, &other, &unaffected.token);
    let jwt = response.expect(200, "").json_string("/session_jwt");
    wait_until("the other application's JWT is accepted", || {
        monitor.verifier.verify(&jwt).map(drop)
    });
    Ok(())
}

fn restore(
    operator: &Operator<'_>,
    large: &Application,
    results: &mut Results,
) -> Result<(), BenchError> {
    let nodes = &operator.nodes;
    let backup = nodes.scratch_path("generated");
    operator.log_in(large, generator::TEMPLATE_USER);
    operator.run(&["backup", "--out", &backup])?;
    nodes.kill(1);
    nodes.wipe(1);
    results.progress.print("  generating a backup");
    // The template and one later login complete the count.
    generator::add_sessions(Path::new(&backup), results.sessions - 2)
        .map_err(|error| BenchError::failed(format!("cannot generate a backup: {error}")))?;
    results.progress.print("  restoring the backup");
    let data_dir = format!("--data-dir={}", nodes.data_dir(1).display());
    results.time("restore, until the node is ready", || {
        operator.run(&[
            "restore",
            &backup,
            "--accept-resurrection",
            "--yes",
            &data_dir,
        ])?;
        nodes.start(1);
        operator.wait_until_ready(1)
    })?;
    Ok(std::fs::remove_file(backup)?)
}

fn add_member(operator: &Operator<'_>, results: &mut Results) -> Result<(), BenchError> {
    let nodes = &operator.nodes;
    nodes.start(2);
    wait_until("the spare responds", || nodes.readyz(2).is_some());
    let (peer, api) = (nodes.peer(2), nodes.api(2));
    results.time("joining a replacement member, until it is ready", || {
        retry_until_ok(|| operator.run(&["cluster", "add", "2", "--peer", &peer, "--api", &api]))?;
        operator.wait_until_ready(2)
    })?;
    retry_until_ok(|| operator.run(&["cluster", "promote", "2"])).map(drop)
}

/// The node must build a snapshot for this backup, because there was a login since the last one.
fn back_up(operator: &Operator<'_>, results: &mut Results) -> Result<(), BenchError> {
    let backup = operator.nodes.scratch_path("backup");
    results.time("snapshot and backup", || {
        operator.run(&["backup", "--out", &backup])
    })?;
    Ok(std::fs::remove_file(backup)?)
}

fn revoke(
    operator: &Operator<'_>,
    large: &Application,
    results: &mut Results,
) -> Result<(), BenchError> {
    let newest = operator.log_in(large, "newest");
    let output = results.time("revoking the application with the CLI", || {
        operator.run(&[
            "session",
            "revoke",
            "--application",
            LARGE_APPLICATION,
            "--yes",
            "--json",
        ])
    })?;
    let json = output.lines().find(|line| line.starts_with('{'));
    let response: Value = serde_json::from_str(json.unwrap_or_default())?;
    if response["revoked"] != results.sessions {
        return Err(BenchError::failed(format!(
            "the revocation reported the wrong count: {response}"
        )));
    }
    results.record("sessions revoked", Unit::Count, results.sessions as f64);
    for id in NODES {
        operator
            .authenticate(id, large, &newest.token)
            .expect(401, "session_revoked");
    }
    Ok(())
}

fn watch_marking(
    operator: &Operator<'_>,
    rounds: u64,
    results: &mut Results,
) -> Result<(), BenchError> {
    let meter = CpuMeter::start(&NODES.map(|id| operator.nodes.pid(id)))?;
    let start_us = now_us();
    let timeout = Duration::from_secs(rounds * MARKING_SECONDS_PER_ROUND);
    let (Ok(marked) | Err(marked)) = retry_with_timeout(timeout, || {
        match operator.nodes.metric(1, "curfew_sessions_tombstones") {
            marked if marked < results.sessions as f64 => Err(marked),
            marked => Ok(marked),
        }
    });
    let marking = meter.finish(Completed {
        operations: marked as u64,
        ms: ms_since(start_us),
    })?;
    results.record(
        "background marking of revoked sessions",
        Unit::PerSecond,
        marking.load.per_second(),
    );
    results.record(
        "CPU time per marked session",
        Unit::Microseconds,
        marking.cpu_us_per_operation,
    );
    results.record("sessions marked while watching", Unit::Count, marked);
    Ok(())
}

/// Collects the results, and prints each one immediately in case a later step fails.
struct Results {
    progress: ProgressPrinter,
    /// The size of the cluster that is being measured.
    sessions: u64,
    /// Every label and value so far, starting with those of the smaller cluster.
    values: Vec<(String, f64)>,
    lines: Vec<ReportLine>,
}

impl Results {
    fn time<T>(
        &mut self,
        label: &str,
        step: impl FnOnce() -> Result<T, BenchError>,
    ) -> Result<T, BenchError> {
        let start_us = now_us();
        let output = step()?;
        self.record(label, Unit::Milliseconds, ms_since(start_us));
        Ok(output)
    }

    fn record_stale(&mut self, operation: &str, stale: StaleCounts) {
        for (kind, count) in [("nodes", stale.nodes), ("verifiers", stale.verifiers)] {
            let label = format!("stale {kind} during {operation}");
            self.record(&label, Unit::Count, count.into());
        }
    }

    fn record(&mut self, label: &str, unit: Unit, value: f64) {
        let sessions = format_thousands(self.sessions);
        let mut line = ReportLine::new(format!("{sessions} sessions: {label}"), unit, vec![value]);
        if let Some((_, baseline)) = self.values.iter().find(|(earlier, _)| earlier == label)
            && *baseline > 0.0
        {
            line = line.with_peer("one-tenth the size", vec![*baseline]);
        }
        self.progress.print(&format!("  {}", line.to_markdown()));
        self.values.push((label.to_owned(), value));
        self.lines.push(line);
    }
}
