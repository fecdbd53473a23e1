//! The results of a soak, as text and as JSON.

use super::journal::Counts;
use super::load::{AUTHENTICATE_EVERY, REVOKE_EVERY, SESSION_TTL_SECONDS};
use super::samples::{Figure, Sample};
use super::trend::{RISE_PERCENT_MAX, Trend};
use super::{NODES, SoakOptions};
use crate::bench::progress::grouped;
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt;
use std::path::Path;

/// The cluster must acknowledge this share of the planned starts. Otherwise the run shows nothing
/// about the planned load.
const ACHIEVED_PERCENT_MIN: u64 = 90;

/// The results so far.
#[derive(Debug, Clone, Serialize)]
pub struct SoakReport {
    /// The options of the run.
    pub options: SoakOptions,
    /// The measured full load, starts a second; `None` if the options name the rate.
    pub full_rate: Option<u64>,
    /// The planned starts a second.
    pub rate: u64,
    /// The settings of the policy that the soak has changed.
    pub policy: Value,
    /// The node that is never killed. A restart would hide a leak.
    pub spared_node: u64,
    /// What has happened.
    pub counts: Counts,
    /// The number of sampled sessions that were checked at the end; `None` before the end.
    pub witnesses: Option<usize>,
    /// The log index at which the nodes' digests were equal.
    pub equal_at_index: Option<u64>,
    /// All samples, those of the warm-up too.
    pub samples: Vec<Sample>,
}

/// How one figure of one node has developed after the warm-up.
#[derive(Debug, Serialize)]
struct NodeTrend {
    figure: Figure,
    node: u64,
    #[serde(flatten)]
    trend: Trend,
}

impl SoakReport {
    /// Whether the run has ended, nothing grows, and all checks hold.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.witnesses.is_some() && self.reasons_to_fail().is_empty()
    }

    fn reasons_to_fail(&self) -> Vec<String> {
        let growing = self.trends().into_iter().filter(|it| it.trend.is_growing);
        let mut reasons: Vec<_> = growing
            .map(|it| format!("growing on node {}: {}", it.node, it.figure.name()))
            .collect();
        if self.achieved_rate() * 100 < self.rate * ACHIEVED_PERCENT_MIN {
            reasons.push(format!(
                "the cluster acknowledged less than {ACHIEVED_PERCENT_MIN} % of the planned starts"
            ));
        }
        reasons.extend(self.counts.problems.iter().cloned());
        reasons
    }

    fn achieved_rate(&self) -> u64 {
        self.samples
            .last()
            .map_or(0, |last| last.starts / last.second.max(1))
    }

    fn trends(&self) -> Vec<NodeTrend> {
        let of = |figure: Figure, node| {
            let warm = self
                .samples
                .iter()
                .filter(|it| it.second >= self.options.warm_up);
            let value = |it: &Sample| {
                Some((
                    it.second as f64,
                    *it.nodes.get(&node)?.figures.get(&figure)?,
                ))
            };
            let trend = Trend::fit(&warm.filter_map(value).collect::<Vec<_>>(), figure.noise())?;
            Some(NodeTrend {
                figure,
                node,
                trend,
            })
        };
        let all = Figure::ALL
            .into_iter()
            .flat_map(|figure| (1..=NODES).map(move |node| (figure, node)));
        all.filter_map(|(figure, node)| of(figure, node)).collect()
    }

    /// Replaces the file in one step, so that it is complete whenever the run is interrupted.
    pub(super) fn write_json(&self, file: &Path) -> std::io::Result<()> {
        let mut all = json!(self);
        all["achieved_rate"] = json!(self.achieved_rate());
        all["trends"] = json!(self.trends());
        all["passed"] = json!(self.has_passed());
        let text = format!("{all}\n");
        // A link or a device must stay what it is.
        if file.symlink_metadata().is_ok_and(|it| !it.is_file()) {
            return std::fs::write(file, text);
        }
        let new = file.with_added_extension("new");
        std::fs::write(&new, text)?;
        std::fs::rename(new, file)
    }

    /// One line about the newest sample, with the rate since the sample at `since`.
    pub(super) fn progress_line(&self, since: Option<&Sample>) -> String {
        let Some(last) = self.samples.last() else {
            return String::new();
        };
        let (starts, second) = since.map_or((0, 0), |it| (it.starts, it.second));
        let rate = (last.starts - starts) / (last.second - second).max(1);
        let failures: u64 = self
            .counts
            .failures
            .values()
            .map(|it| it.during_kills + it.otherwise)
            .sum();
        let figures = Figure::ALL.map(|figure| {
            let value = |node| last.nodes.get(&node)?.figures.get(&figure).copied();
            let values: Vec<_> = (1..=NODES)
                .map(|node| value(node).map_or("-".to_owned(), |it| format!("{it:.0}")))
                .collect();
            format!("{} {}", figure.name(), values.join("/"))
        });
        format!(
            "{} starts/s; {} failures so far; {}",
            grouped(rate),
            grouped(failures),
            figures.join("; ")
        )
    }

    /// What the run is going to do.
    pub(super) fn plan(&self) -> String {
        let SoakOptions {
            minutes,
            verifiers,
            rotate_every,
            kill_every,
            commit,
            ..
        } = &self.options;
        let full = self
            .full_rate
            .map_or_else(String::new, |full| format!(" (half of {})", grouped(full)));
        format!(
            "Commit {commit}: {NODES} nodes, {verifiers} verifiers, {minutes} minutes at {} starts a second{full}.\n\
             A session lives for {SESSION_TTL_SECONDS} s; one in {AUTHENTICATE_EVERY} is authenticated, one in {REVOKE_EVERY} is revoked.\n\
             A rotation every {rotate_every} s, a kill every {kill_every} s; node {} is never killed.\n\
             Changes of the policy: {}",
            grouped(self.rate),
            self.spared_node,
            self.policy
        )
    }

    fn write_trends(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trends, warm_up) = (self.trends(), self.options.warm_up);
        if trends.is_empty() {
            return writeln!(
                f,
                "No slopes: there are too few samples after the warm-up of {warm_up} s."
            );
        }
        writeln!(
            f,
            "After the warm-up of {warm_up} s (growing: a steady rise by more than {RISE_PERCENT_MAX} % of the median until the end):"
        )?;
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
            "Achieved: {} starts a second; {} starts, {} authentications, {} revocations, {} rotations.",
            grouped(self.achieved_rate()),
            grouped(counts.starts),
            grouped(counts.authentications),
            grouped(counts.revocations),
            counts.rotations
        )?;
        if let Some(longest_ms) = counts.kills.iter().map(|kill| kill.down_ms).max() {
            let leaders = counts.kills.iter().filter(|kill| kill.was_leader).count();
            writeln!(
                f,
                "Kills: {}, {leaders} of the leader; a node was down for at most {} ms.",
                counts.kills.len(),
                grouped(longest_ms)
            )?;
        }
        if counts.failures.is_empty() {
            return writeln!(f, "No request failed, and no stream was lost.");
        }
        writeln!(f, "\n{:>12}{:>12}  failure", "during kills", "otherwise")?;
        counts.failures.iter().try_for_each(|(kind, it)| {
            writeln!(
                f,
                "{:>12}{:>12}  {kind}",
                grouped(it.during_kills),
                grouped(it.otherwise)
            )
        })
    }
}

impl fmt::Display for SoakReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.plan())?;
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
                grouped(index)
            )?;
        }
        if self.has_passed() {
            return writeln!(f, "Passed.");
        }
        self.reasons_to_fail()
            .iter()
            .try_for_each(|reason| writeln!(f, "Failed: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::samples::NodeSample;
    use clap::Parser as _;

    /// A finished hour at 1,000 planned starts a second, with the open files of node 2.
    fn report(rate: u64, open_files: fn(u64) -> u64) -> SoakReport {
        let sample = |second| {
            let figures = [(Figure::OpenFiles, open_files(second) as f64)].into();
            let nodes = [(
                2,
                NodeSample {
                    pid: 1,
                    cpu_us: None,
                    figures,
                },
            )]
            .into();
            Sample {
                second,
                starts: second * rate,
                nodes,
            }
        };
        SoakReport {
            options: SoakOptions::parse_from(["soak", "--dir", "/d", "--node", "/n"]),
            full_rate: None,
            rate: 1_000,
            policy: Value::Null,
            spared_node: 2,
            counts: Counts::default(),
            witnesses: Some(2),
            equal_at_index: Some(7),
            samples: (5..=3_600).step_by(5).map(sample).collect(),
        }
    }

    #[test]
    fn only_growth_after_the_warm_up_fails() {
        assert!(report(1_000, |second| second.min(600)).has_passed());
        let leaking = report(1_000, |second| 100 + second / 60);
        assert!(!leaking.has_passed());
        assert!(
            leaking
                .to_string()
                .ends_with("Failed: growing on node 2: open files\n")
        );
    }

    #[test]
    fn missed_rate_or_failed_check_fails() {
        assert!(!report(899, |_| 100).has_passed());
        let mut report = report(900, |_| 100);
        assert!(report.has_passed());
        report.counts.problems.push("a session was lost".to_owned());
        assert!(!report.has_passed());
    }
}
