//! Formats the benchmark report as a table, as JSON, and as a chart.

use super::chart::{Panel, picture};
use super::figures::{DelayRange, Delays, Summary};
use super::load::Loaded;
use super::measured::Measurements;
use crate::cli::args::bench_args::RevocationArgs;
use crate::cli::terminal::show;
use serde_json::{Value, json};

const LAST: &str = "acknowledged -> rejected by the last verifier";
const SINCE_SENT: &str = "request sent -> rejected by the last verifier";
const EACH: &str = "acknowledged -> rejected by each verifier";
const ACKNOWLEDGEMENT: &str = "request sent -> acknowledged";

pub(super) struct RevocationReport<'a> {
    pub(super) args: &'a RevocationArgs,
    pub(super) nodes: usize,
    pub(super) measured: &'a Measurements,
    /// Streams that were lost during the measurement.
    pub(super) lost_streams: u64,
    pub(super) load: Option<Loaded>,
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
        let of = if *nodes == 1 {
            "1 node".to_owned()
        } else {
            format!("{nodes} nodes")
        };
        let (counted, all) = (
            self.measured.rounds.len() as u64,
            self.measured.acknowledgement.count(),
        );
        let revocations = if counted == all {
            format!("{all} revocations")
        } else {
            format!("{counted} of {all} revocations counted")
        };
        let invalid = if self.is_valid() {
            ""
        } else {
            "; not a valid result"
        };
        format!(
            "{} verifiers on {of}, {revocations} in {} s{load}{stalled}{invalid}",
            args.subscribers, args.seconds
        )
    }

    /// Whether every verifier gave a usable verdict in every round. Other rounds are excluded,
    /// which skews the result because they may have been the slowest.
    fn is_valid(&self) -> bool {
        let Measurements {
            stale,
            unasked,
            accepted,
            ..
        } = self.measured;
        stale + unasked + accepted + self.lost_streams == 0
    }

    fn rows(&self) -> [(&'static str, &Delays); 4] {
        let it = self.measured;
        [
            (LAST, &it.last),
            (SINCE_SENT, &it.last_since_sent),
            (EACH, &it.each),
            (ACKNOWLEDGEMENT, &it.acknowledgement),
        ]
    }

    /// Formats the latencies as a table, followed by the failure counts.
    pub(super) fn table(&self) -> String {
        let mut table = show::table(&["", "p50", "p99", "max"]);
        for (what, delays) in self.rows() {
            let Summary {
                p50_ms,
                p99_ms,
                max_ms,
            } = delays.summary();
            table.add_row([what.to_owned(), words(p50_ms), words(p99_ms), words(max_ms)]);
        }
        let Measurements {
            stale,
            unasked,
            accepted,
            ..
        } = self.measured;
        let lost = self.lost_streams;
        let mut text = format!("{}\n\n{}\n", self.heading(), show::text(&table));
        text += &format!(
            "still accepting {accepted}, stale {stale}, not asked {unasked}; streams lost {lost}\n"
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
        let Self { args, measured, .. } = self;
        let summary = |of: &Delays| json!({"count": of.count(), "p50_ms": of.summary().p50_ms, "p99_ms": of.summary().p99_ms, "max_ms": of.summary().max_ms});
        json!({
            "bench": "revocation",
            "version": env!("CARGO_PKG_VERSION"),
            "subscribers": args.subscribers, "nodes": self.nodes, "seconds": args.seconds, "rate": args.rate, "stalled": args.stalled,
            "max_staleness_ms": self.max_staleness_ms,
            "valid": self.is_valid(),
            "revocations": measured.acknowledgement.count(), "revocations_counted": measured.rounds.len(),
            "load": self.load,
            "acknowledged_to_last_refusal": summary(&measured.last),
            "sent_to_last_refusal": summary(&measured.last_since_sent),
            "acknowledged_to_each_refusal": summary(&measured.each),
            "sent_to_acknowledged": summary(&measured.acknowledgement),
            "still_accepting": measured.accepted, "stale": measured.stale, "not_asked": measured.unasked, "streams_lost": self.lost_streams,
            "told": measured.reported,
            "rounds": measured.rounds,
            "each_verifier_buckets": measured.each.buckets().map(|DelayRange { from_us, to_us, count }| json!([from_us, to_us, count])).collect::<Vec<_>>(),
        })
    }

    /// Draws the distributions.
    pub(super) fn svg(&self) -> String {
        let panels = [
            Panel {
                title: LAST,
                of: "revocations",
                delays: &self.measured.last,
            },
            Panel {
                title: EACH,
                of: "rejections",
                delays: &self.measured.each,
            },
        ];
        picture(
            "How quickly is a revoked session rejected everywhere?",
            &self.heading(),
            &panels,
        )
    }
}

fn words(ms: f64) -> String {
    if ms < 100.0 {
        format!("{ms:.2} ms")
    } else {
        format!("{ms:.0} ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::bench::measured::{Moments, VerifierOutcome};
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

    fn measured() -> Measurements {
        let mut measured = Measurements::default();
        let moments = Moments {
            sent: BootTime(0),
            acknowledged: BootTime(1_000),
        };
        measured.note(
            moments,
            "ses_a",
            [
                VerifierOutcome::Refused(BootTime(4_250)),
                VerifierOutcome::Refused(BootTime(2_000)),
            ],
        );
        measured.note(
            moments,
            "ses_b",
            [
                VerifierOutcome::Refused(BootTime(9_000)),
                VerifierOutcome::Accepted,
            ],
        );
        measured.note(
            moments,
            "ses_c",
            [
                VerifierOutcome::Refused(BootTime(2_000)),
                VerifierOutcome::Refused(BootTime(2_000)),
            ],
        );
        measured
    }

    #[test]
    fn the_table_and_the_json_say_the_same() {
        let (args, measured) = (args(), measured());
        let load = Some(Loaded {
            wanted_per_second: 100,
            done_per_second: 50,
            failed: 3,
        });
        let report = RevocationReport {
            args: &args,
            nodes: 3,
            measured: &measured,
            lost_streams: 4,
            load,
            max_staleness_ms: 2_000,
        };
        let (table, json) = (report.table(), report.json());
        for words in [
            "2 verifiers on 3 nodes, 2 of 3 revocations counted in 1 s, with 50 session starts per second, 1 stalled streams; not a valid result",
            "\nNOT VALID: ",
            "3.25 ms",
            "still accepting 1, stale 0, not asked 0; streams lost 4",
            "load: 50 of 100 sessions per second were started, 3 starts failed",
        ] {
            assert!(table.contains(words), "{words} in {table}");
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
            "in one, not everybody could be asked who was the last"
        );
        let counted: u64 = json["each_verifier_buckets"]
            .as_array()
            .unwrap()
            .iter()
            .map(|bucket| bucket[2].as_u64().unwrap())
            .sum();
        assert_eq!(counted, 5);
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
        let (args, mut measured) = (args(), Measurements::default());
        let refused = || VerifierOutcome::Refused(BootTime(4_250));
        let moments = Moments {
            sent: BootTime(0),
            acknowledged: BootTime(1_000),
        };
        measured.note(moments, "ses_a", [refused(), refused()]);
        measured.note(moments, "ses_b", [refused(), refused()]);
        let mut stale = measured.clone();
        stale.note(moments, "ses_c", [refused(), VerifierOutcome::Stale]);
        let report = |measured, lost_streams| RevocationReport {
            args: &args,
            nodes: 1,
            measured,
            lost_streams,
            load: None,
            max_staleness_ms: 2_000,
        };
        let good = report(&measured, 0);
        assert!(
            good.table()
                .starts_with("2 verifiers on 1 node, 2 revocations in 1 s, 1 stalled streams\n")
                && !good.table().contains("VALID")
        );
        assert_eq!(good.json()["valid"], true);
        assert!(report(&measured, 1).table().contains("NOT VALID"));
        assert!(
            report(&stale, 0)
                .heading()
                .contains("2 of 3 revocations counted")
        );
    }
}
