//! Formats soak test results as text and JSON.

use super::samples::{Metric, Sample, Usage};
use super::session::TTL_SECONDS;
use super::state::Counts;
use super::trend::Trend;
use super::{NODES, SoakOptions, load};
use crate::progress::format_thousands;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// The minimum share of the target request rate for a run to be meaningful.
const ACHIEVED_PERCENT_MIN: u64 = 90;
const DAY_SECONDS: u64 = 86_400;

#[derive(Debug, Clone, Serialize)]
pub struct SoakReport {
    pub options: SoakOptions,
    /// The policy overrides for this run.
    pub policy: Value,
    /// The node that is never killed, because a restart would hide leaks.
    pub spared_node: u64,
    pub counts: Counts,
    /// The number of canary sessions checked. `None` until the run finishes.
    pub witnesses: Option<usize>,
    /// The log index at which the nodes' digests were equal.
    pub equal_at_index: Option<u64>,
    /// All samples, including the warm-up.
    pub samples: Vec<Sample>,
}

/// A metric's trend on one node after the warm-up.
#[derive(Debug, Serialize)]
struct NodeTrend {
    figure: Metric,
    node: u64,
    #[serde(flatten)]
    trend: Trend,
}

/// A node's disk write volume.
#[derive(Debug, Serialize)]
struct NodeWrites {
    node: u64,
    bytes_per_write: u64,
    bytes_per_day: u64,
}

impl SoakReport {
    /// Whether the run finished with no resource growth or failed checks.
    pub fn has_passed(&self) -> bool {
        self.witnesses.is_some() && self.failure_reasons().is_empty()
    }

    fn failure_reasons(&self) -> Vec<String> {
        let growing = self
            .trends()
            .into_iter()
            .filter(|entry| entry.trend.is_growing);
        let mut reasons: Vec<_> = growing
            .map(|entry| format!("growing on node {}: {}", entry.node, entry.figure.name()))
            .collect();
        if self.per_second(|sample| sample.requests) * 100
            < self.options.total_rate() * ACHIEVED_PERCENT_MIN
        {
            reasons.push(format!(
                "the cluster acknowledged less than {ACHIEVED_PERCENT_MIN} % of the planned requests"
            ));
        }
        reasons.extend(self.counts.problems.iter().cloned());
        reasons
    }

    fn per_second(&self, count: fn(&Sample) -> u64) -> u64 {
        self.samples
            .last()
            .map_or(0, |last| count(last) / last.second.max(1))
    }

    fn trends(&self) -> Vec<NodeTrend> {
        let fit_trend = |figure: Metric, node| {
            let after_warm_up = self
                .samples
                .iter()
                .filter(|sample| sample.second >= self.options.warm_up);
            let value = |sample: &Sample| {
                Some((
                    sample.second as f64,
                    *sample.nodes.get(&node)?.metrics.get(&figure)?,
                ))
            };
            let trend = Trend::fit(
                &after_warm_up.filter_map(value).collect::<Vec<_>>(),
                figure.tolerance()?,
            )?;
            Some(NodeTrend {
                figure,
                node,
                trend,
            })
        };
        let series = Metric::ALL
            .into_iter()
            .flat_map(|metric| (1..=NODES).map(move |node| (metric, node)));
        series
            .filter_map(|(metric, node)| fit_trend(metric, node))
            .collect()
    }

    /// Returns each metric's highest usage relative to its limit.
    fn peak_usages(&self) -> Vec<Usage> {
        let peak = |metric| {
            let usages = self.samples.iter().flat_map(Sample::usages);
            usages
                .filter(|usage| usage.figure == metric)
                .max_by(|a, b| a.ratio().total_cmp(&b.ratio()))
        };
        Metric::ALL.into_iter().filter_map(peak).collect()
    }

    fn disk_writes(&self) -> Vec<NodeWrites> {
        let last = self.samples.last();
        let node_writes = |node| {
            // The counter resets on restart, so sum the last sample of each process.
            let samples = self
                .samples
                .iter()
                .filter_map(|sample| sample.nodes.get(&node));
            let mut by_pid = BTreeMap::new();
            by_pid.extend(samples.filter_map(|sample| Some((sample.pid, sample.written_bytes?))));
            let bytes: u64 = by_pid.into_values().reduce(|sum, bytes| sum + bytes)?;
            Some(NodeWrites {
                node,
                bytes_per_write: bytes.checked_div(last?.writes)?,
                bytes_per_day: bytes.checked_div(last?.second)? * DAY_SECONDS,
            })
        };
        (1..=NODES).filter_map(node_writes).collect()
    }

    /// Replaces the file atomically, so that an interrupted run leaves valid JSON.
    pub(super) fn write_json(&self, file: &Path) -> std::io::Result<()> {
        let mut document = json!(self);
        document["rate"] = json!(self.options.rate.unwrap_or(0));
        // Retained for compatibility. The soak test doesn't measure peak throughput.
        document["full_rate"] = Value::Null;
        document["achieved_rate"] = json!(self.per_second(|sample| sample.starts));
        document["achieved_requests"] = json!(self.per_second(|sample| sample.requests));
        document["trends"] = json!(self.trends());
        document["worst_usages"] = json!(self.peak_usages());
        document["disk_writes"] = json!(self.disk_writes());
        document["passed"] = json!(self.has_passed());
        let text = format!("{document}\n");
        // Don't replace a symlink or device.
        if file
            .symlink_metadata()
            .is_ok_and(|metadata| !metadata.is_file())
        {
            return std::fs::write(file, text);
        }
        let temp_file = file.with_added_extension("new");
        std::fs::write(&temp_file, text)?;
        std::fs::rename(temp_file, file)
    }

    /// Summarizes the latest sample, with the request rate measured from `since`.
    pub(super) fn progress_line(&self, since: Option<&Sample>) -> String {
        let Some(last) = self.samples.last() else {
            return String::new();
        };
        let (requests, second) = since.map_or((0, 0), |sample| (sample.requests, sample.second));
        let rate = (last.requests - requests) / (last.second - second).max(1);
        let failures: u64 = self
            .counts
            .failures
            .values()
            .map(|failures| failures.during_kills + failures.otherwise)
            .sum();
        let metrics = Metric::ALL.map(|metric| {
            let value = |node| last.nodes.get(&node)?.metrics.get(&metric).copied();
            let values: Vec<_> = (1..=NODES)
                .map(|node| value(node).map_or("-".to_owned(), |value| format!("{value:.0}")))
                .collect();
            format!("{} {}", metric.name(), values.join("/"))
        });
        format!(
            "{} requests/s; {} failures so far; {}",
            format_thousands(rate),
            format_thousands(failures),
            metrics.join("; ")
        )
    }

    pub(super) fn describe_plan(&self) -> String {
        let SoakOptions {
            minutes,
            verifiers,
            rotate_every,
            kill_every,
            commit,
            ..
        } = &self.options;
        format!(
            "Commit {commit}: {NODES} nodes, {verifiers} verifiers, {minutes} minutes at {} requests a second, by HTTP and the Redis protocol.\n\
             {} sessions of 500 bytes, 5 kB and 50 kB; each lives for {TTL_SECONDS} s after its last renewal.\n\
             A rotation every {rotate_every} s, a kill every {kill_every} s; node {} is never killed.\n\
             Changes of the policy: {}",
            format_thousands(self.options.total_rate()),
            format_thousands(load::session_count(self.options.requests)),
            self.spared_node,
            self.policy
        )
    }

    fn write_usages(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "The worst ratio to each bound:")?;
        writeln!(f, "figure       node  second    used   bound   ratio")?;
        for usage in self.peak_usages() {
            writeln!(
                f,
                "{:<12}{:>5}{:>8}{:>8.0}{:>8.0}{:>8.2}",
                usage.figure.name(),
                usage.node,
                usage.second,
                usage.used_mb,
                usage.bound_mb,
                usage.ratio()
            )?;
        }
        writeln!(f)?;
        for writes in self.disk_writes() {
            writeln!(
                f,
                "Node {} wrote {} bytes for each write, which is {:.1} GB a day.",
                writes.node,
                format_thousands(writes.bytes_per_write),
                writes.bytes_per_day as f64 / 1e9
            )?;
        }
        writeln!(f)
    }

    fn write_trends(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trends = self.trends();
        let warm_up = self.options.warm_up;
        if trends.is_empty() {
            return writeln!(
                f,
                "No slopes: there are too few samples after the warm-up of {warm_up} s."
            );
        }
        writeln!(f, "After the warm-up of {warm_up} s:")?;
        writeln!(
            f,
            "{:<12}{:>5}{:>12}{:>12}{:>14}  verdict",
            "figure", "node", "median", "max", "slope/hour"
        )?;
        for NodeTrend {
            figure,
            node,
            trend,
        } in trends
        {
            let Trend {
                median,
                max,
                per_hour,
                is_growing,
            } = trend;
            let verdict = if is_growing { "growing" } else { "flat" };
            let spared = if node == self.spared_node {
                " (never killed)"
            } else {
                ""
            };
            writeln!(
                f,
                "{:<12}{node:>5}{median:>12.0}{max:>12.0}{per_hour:>+14.1}  {verdict}{spared}",
                figure.name()
            )?;
        }
        Ok(())
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.counts;
        writeln!(
            f,
            "Achieved: {} requests a second; {} reads, {} changes, {} renewals, {} touches,\n\
             {} logins, {} logouts, {} checks of ended sessions, {} rotations.",
            format_thousands(self.per_second(|sample| sample.requests)),
            format_thousands(counts.reads),
            format_thousands(counts.changes),
            format_thousands(counts.renewals),
            format_thousands(counts.authentications),
            format_thousands(counts.starts),
            format_thousands(counts.revocations),
            format_thousands(counts.ended_checks),
            counts.rotations
        )?;
        if let Some(longest_ms) = counts.kills.iter().map(|kill| kill.down_ms).max() {
            let leaders = counts.kills.iter().filter(|kill| kill.was_leader).count();
            writeln!(
                f,
                "Kills: {}, {leaders} of the leader; a node was down for at most {} ms.",
                counts.kills.len(),
                format_thousands(longest_ms)
            )?;
        }
        if counts.failures.is_empty() {
            return writeln!(f, "No request failed, and no stream was lost.");
        }
        writeln!(f, "\n{:>12}{:>12}  failure", "during kills", "otherwise")?;
        counts.failures.iter().try_for_each(|(kind, failures)| {
            writeln!(
                f,
                "{:>12}{:>12}  {kind}",
                format_thousands(failures.during_kills),
                format_thousands(failures.otherwise)
            )
        })
    }
}

impl fmt::Display for SoakReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.describe_plan())?;
        self.write_usages(f)?;
        self.write_trends(f)?;
        writeln!(f)?;
        self.write_counts(f)?;
        writeln!(f)?;
        if let Some(witnesses) = self.witnesses {
            writeln!(
                f,
                "Checked on each node: {witnesses} sampled sessions, half of them revoked."
            )?;
        }
        if let Some(index) = self.equal_at_index {
            writeln!(
                f,
                "The state digests are equal at index {}.",
                format_thousands(index)
            )?;
        }
        if self.has_passed() {
            return writeln!(f, "Passed.");
        }
        self.failure_reasons()
            .iter()
            .try_for_each(|reason| writeln!(f, "Failed: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::samples::NodeSample;
    use clap::Parser as _;

    /// Builds a two-hour report with a target of 1,000 requests per second, in which `value`
    /// generates one metric on node 2.
    fn report(metric: Metric, rate: u64, value: fn(u64) -> u64) -> SoakReport {
        let sample = |second| {
            let metrics = [
                (metric, value(second) as f64),
                (Metric::RowsMb, 56.0),
                (Metric::Sessions, 0.0),
            ]
            .into();
            let nodes = [(
                2,
                NodeSample {
                    pid: 1,
                    cpu_us: None,
                    written_bytes: None,
                    metrics,
                },
            )]
            .into();
            Sample {
                second,
                requests: second * rate,
                writes: 0,
                starts: 0,
                stored_mb: 50.0,
                nodes,
            }
        };
        SoakReport {
            options: SoakOptions::parse_from("soak --requests 1000 --dir /d --node /n".split(' ')),
            policy: Value::Null,
            spared_node: 2,
            counts: Counts::default(),
            witnesses: Some(2),
            equal_at_index: Some(7),
            samples: (5..=7_200).step_by(5).map(sample).collect(),
        }
    }

    #[test]
    fn only_growth_after_the_warm_up_fails() {
        assert!(report(Metric::OpenFiles, 1_000, |second| second.min(3_660)).has_passed());
        let leaking = report(Metric::OpenFiles, 1_000, |second| 100 + second / 60);
        assert!(!leaking.has_passed());
        assert!(
            leaking
                .to_string()
                .ends_with("Failed: growing on node 2: open files\n")
        );
    }

    #[test]
    fn detects_slow_leak_in_large_process() {
        assert!(report(Metric::MemoryMb, 1_000, |second| 900 + second % 100).has_passed());
        assert!(!report(Metric::MemoryMb, 1_000, |second| 900 + 33 * second / 3_600).has_passed());
    }

    #[test]
    fn single_spike_is_reported_as_peak_usage() {
        let report = report(
            Metric::TablesMb,
            1_000,
            |second| if second == 60 { 400 } else { 90 },
        );
        let worst = &report.peak_usages()[0];
        assert_eq!((worst.figure, worst.second), (Metric::TablesMb, 60));
        assert!(worst.ratio() > 1.0);
    }

    #[test]
    fn run_fails_on_low_throughput_or_failed_check() {
        assert!(!report(Metric::OpenFiles, 899, |_| 100).has_passed());
        let mut report = report(Metric::OpenFiles, 900, |_| 100);
        assert!(report.has_passed());
        report.counts.problems.push("a session was lost".to_owned());
        assert!(!report.has_passed());
    }
}
