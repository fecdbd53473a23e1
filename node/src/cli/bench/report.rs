//! Formats the benchmark report as a table, as JSON, and as a chart.

use super::chart::{Panel, render};
use super::histogram::{Bucket, Histogram, Summary};
use super::load::LoadStats;
use super::measurements::Measurements;
use crate::cli::args::bench::RevocationArgs;
use crate::cli::terminal::render;
use serde_json::{Value, json};

const ACK_TO_LAST_LABEL: &str = "acknowledged -> rejected by the last verifier";
const SEND_TO_LAST_LABEL: &str = "request sent -> rejected by the last verifier";
const ACK_TO_EACH_LABEL: &str = "acknowledged -> rejected by each verifier";
const ACK_LATENCY_LABEL: &str = "request sent -> acknowledged";

pub(super) struct RevocationReport<'a> {
    pub(super) args: &'a RevocationArgs,
    pub(super) nodes: usize,
    pub(super) measurements: &'a Measurements,
    /// Streams that were lost during the measurement.
    pub(super) lost_streams: u64,
    pub(super) load: Option<LoadStats>,
    pub(super) max_staleness_ms: u64,
}

impl RevocationReport<'_> {
    /// Summarizes the benchmark's setup in one line.
    fn heading(&self) -> String {
        let Self { args, nodes, .. } = self;
        let load = self.load.map_or_else(String::new, |load| {
            format!(", with {} session starts per second", load.done_per_second)
        });
        let stalled = if args.stalled > 0 {
            format!(", {} stalled streams", args.stalled)
        } else {
            String::new()
        };
        let node_count = if *nodes == 1 {
            "1 node".to_owned()
        } else {
            format!("{nodes} nodes")
        };
        let counted = self.measurements.rounds.len() as u64;
        let total = self.measurements.ack_latency.count();
        let revocations = if counted == total {
            format!("{total} revocations")
        } else {
            format!("{counted} of {total} revocations counted")
        };
        let invalid = if self.is_valid() {
            ""
        } else {
            "; not a valid result"
        };
        format!(
            "{} verifiers on {node_count}, {revocations} in {} s{load}{stalled}{invalid}",
            args.subscribers, args.seconds
        )
    }

    /// Whether every verifier gave a usable verdict in every round. Other rounds are excluded,
    /// which skews the result because they may have been the slowest.
    fn is_valid(&self) -> bool {
        let Measurements {
            stale,
            inconclusive,
            accepted,
            ..
        } = self.measurements;
        stale + inconclusive + accepted + self.lost_streams == 0
    }

    fn rows(&self) -> [(&'static str, &Histogram); 4] {
        let measurements = self.measurements;
        [
            (ACK_TO_LAST_LABEL, &measurements.ack_to_last),
            (SEND_TO_LAST_LABEL, &measurements.send_to_last),
            (ACK_TO_EACH_LABEL, &measurements.ack_to_each),
            (ACK_LATENCY_LABEL, &measurements.ack_latency),
        ]
    }

    /// Formats the latencies as a table, followed by the failure counts.
    pub(super) fn table(&self) -> String {
        let mut table = render::table(&["", "p50", "p99", "max"]);
        for (label, delays) in self.rows() {
            let Summary {
                p50_ms,
                p99_ms,
                max_ms,
            } = delays.summary();
            table.add_row([
                label.to_owned(),
                format_ms(p50_ms),
                format_ms(p99_ms),
                format_ms(max_ms),
            ]);
        }
        let Measurements {
            stale,
            inconclusive,
            accepted,
            ..
        } = self.measurements;
        let lost = self.lost_streams;
        let mut text = format!("{}\n\n{}\n", self.heading(), render::format_table(&table));
        text += &format!(
            "still accepting {accepted}, stale {stale}, not asked {inconclusive}; streams lost {lost}\n"
        );
        if !self.is_valid() {
            text += "NOT VALID: some verifiers were stale during part of the run. The times for \
                     the last verifier exclude the revocations\n\
                     that they missed, which may have been the slowest. Repeat the measurement \
                     with fewer --subscribers, more nodes, or more CPUs\n";
        }
        if let Some(load) = self.load.filter(|load| {
            load.failed > 0 || load.done_per_second < load.wanted_per_second * 9 / 10
        }) {
            text += &format!(
                "load: {} of {} sessions per second were started, {} starts failed\n",
                load.done_per_second, load.wanted_per_second, load.failed
            );
        }
        text
    }

    /// Formats the report as JSON, with each round and the histogram.
    pub(super) fn json(&self) -> Value {
        let Self {
            args, measurements, ..
        } = self;
        let summary = |delays: &Histogram| json!({"count": delays.count(), "p50_ms": delays.summary().p50_ms, "p99_ms": delays.summary().p99_ms, "max_ms": delays.summary().max_ms});
        json!({
            "bench": "revocation",
            "version": env!("CARGO_PKG_VERSION"),
            "subscribers": args.subscribers, "nodes": self.nodes, "seconds": args.seconds, "rate": args.rate, "stalled": args.stalled,
            "max_staleness_ms": self.max_staleness_ms,
            "valid": self.is_valid(),
            "revocations": measurements.ack_latency.count(), "revocations_counted": measurements.rounds.len(),
            "load": self.load,
            "acknowledged_to_last_refusal": summary(&measurements.ack_to_last),
            "sent_to_last_refusal": summary(&measurements.send_to_last),
            "acknowledged_to_each_refusal": summary(&measurements.ack_to_each),
            "sent_to_acknowledged": summary(&measurements.ack_latency),
            "still_accepting": measurements.accepted, "stale": measurements.stale, "not_asked": measurements.inconclusive, "streams_lost": self.lost_streams,
            "told": measurements.failures,
            "rounds": measurements.rounds,
            "each_verifier_buckets": measurements.ack_to_each.buckets().map(|Bucket { from_us, to_us, count }| json!([from_us, to_us, count])).collect::<Vec<_>>(),
        })
    }

    /// Draws the distributions.
    pub(super) fn svg(&self) -> String {
        let panels = [
            Panel {
                title: ACK_TO_LAST_LABEL,
                unit: "revocations",
                histogram: &self.measurements.ack_to_last,
            },
            Panel {
                title: ACK_TO_EACH_LABEL,
                unit: "rejections",
                histogram: &self.measurements.ack_to_each,
            },
        ];
        render(
            "How quickly is a revoked session rejected everywhere?",
            &self.heading(),
            &panels,
        )
    }
}

fn format_ms(ms: f64) -> String {
    if ms < 100.0 {
        format!("{ms:.2} ms")
    } else {
        format!("{ms:.0} ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::bench::measurements::{RequestTiming, VerifierOutcome};
    use curfew_platform::clock::BootTime;

    fn args() -> RevocationArgs {
        RevocationArgs {
            subscribers: 2,
            seconds: 1,
            node: Vec::new(),
            key_file: None,
            ca_file: None,
            config: None,
            rate: 5,
            load: 0,
            stalled: 1,
            json: "j".into(),
            svg: "s".into(),
        }
    }

    fn sample_measurements() -> Measurements {
        let mut measurements = Measurements::default();
        let timing = RequestTiming {
            sent_at: BootTime(0),
            acknowledged_at: BootTime(1_000),
        };
        measurements.record_round(
            timing,
            "ses_a",
            [
                VerifierOutcome::Rejected(BootTime(4_250)),
                VerifierOutcome::Rejected(BootTime(2_000)),
            ],
        );
        measurements.record_round(
            timing,
            "ses_b",
            [
                VerifierOutcome::Rejected(BootTime(9_000)),
                VerifierOutcome::Accepted,
            ],
        );
        measurements.record_round(
            timing,
            "ses_c",
            [
                VerifierOutcome::Rejected(BootTime(2_000)),
                VerifierOutcome::Rejected(BootTime(2_000)),
            ],
        );
        measurements
    }

    #[test]
    fn table_and_json_agree() {
        let args = args();
        let measurements = sample_measurements();
        let load = Some(LoadStats {
            wanted_per_second: 100,
            done_per_second: 50,
            failed: 3,
        });
        let report = RevocationReport {
            args: &args,
            nodes: 3,
            measurements: &measurements,
            lost_streams: 4,
            load,
            max_staleness_ms: 2_000,
        };
        let table = report.table();
        let json = report.json();
        for expected in [
            "2 verifiers on 3 nodes, 2 of 3 revocations counted in 1 s, with 50 session starts per second, 1 stalled streams; not a valid result",
            "\nNOT VALID: ",
            "3.25 ms",
            "still accepting 1, stale 0, not asked 0; streams lost 4",
            "load: 50 of 100 sessions per second were started, 3 starts failed",
        ] {
            assert!(table.contains(expected), "{expected} in {table}");
        }
        assert_eq!(json["acknowledged_to_last_refusal"]["max_ms"], 3.25);
        assert_eq!(
            (
                &json["still_accepting"],
                &json["streams_lost"],
                &json["max_staleness_ms"]
            ),
            (&json!(1), &json!(4), &json!(2_000))
        );
        assert_eq!(
            json["rounds"].as_array().unwrap().len(),
            2,
            "a round in which a verifier accepted the JWT is excluded"
        );
        let total: u64 = json["each_verifier_buckets"]
            .as_array()
            .unwrap()
            .iter()
            .map(|bucket| bucket[2].as_u64().unwrap())
            .sum();
        assert_eq!(total, 5);
        assert_eq!(
            (
                &json["valid"],
                &json["revocations"],
                &json["revocations_counted"]
            ),
            (&json!(false), &json!(3), &json!(2))
        );
        assert!(
            report.svg().contains("2 verifiers on 3 nodes")
                && report.svg().contains("not a valid result")
        );
    }

    #[test]
    fn run_without_failures_is_valid() {
        let args = args();
        let mut measurements = Measurements::default();
        let rejected = || VerifierOutcome::Rejected(BootTime(4_250));
        let timing = RequestTiming {
            sent_at: BootTime(0),
            acknowledged_at: BootTime(1_000),
        };
        measurements.record_round(timing, "ses_a", [rejected(), rejected()]);
        measurements.record_round(timing, "ses_b", [rejected(), rejected()]);
        let mut stale = measurements.clone();
        stale.record_round(timing, "ses_c", [rejected(), VerifierOutcome::Stale]);
        let report = |measurements, lost_streams| RevocationReport {
            args: &args,
            nodes: 1,
            measurements,
            lost_streams,
            load: None,
            max_staleness_ms: 2_000,
        };
        let good = report(&measurements, 0);
        assert!(
            good.table()
                .starts_with("2 verifiers on 1 node, 2 revocations in 1 s, 1 stalled streams\n")
                && !good.table().contains("VALID")
        );
        assert_eq!(good.json()["valid"], true);
        assert!(report(&measurements, 1).table().contains("NOT VALID"));
        assert!(
            report(&stale, 0)
                .heading()
                .contains("2 of 3 revocations counted")
        );
    }
}
