//! Statistics for simulations that passed.

use super::recorder::Coverage;
use crate::history::{History, Request, Response};
use serde::{Deserialize, Serialize};
use simulated_machine::network;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    seeds: u64,
    simulated_ms: u64,
    calls: u64,
    /// A hash of all packets and calls, including their timing. Summed across seeds.
    pub(crate) trace: u64,
    coverage: BTreeMap<String, u64>,
}

impl Summary {
    pub(super) fn new(history: &History, mut coverage: Coverage) -> Self {
        for call in &history.calls {
            let event = match call.response {
                Response::Applied { count: 0, .. } if matches!(call.request, Request::Save(_)) => {
                    "late saves dropped"
                }
                Response::Rejected if history.probes.watches.contains_key(&call.number) => {
                    "transactions rejected"
                }
                Response::Unavailable if history.probes.disk_rejections.contains(&call.number) => {
                    "writes rejected by a full disk"
                }
                Response::Applied { .. } | Response::Acknowledged => "writes applied",
                Response::Rejected => "writes rejected",
                Response::Replayed(_) => "writes replayed",
                Response::Unknown => "calls with an unknown outcome",
                Response::Unavailable => "calls while unavailable",
                Response::Confirmed => "confirmations",
                Response::Verdict(..) | Response::Value(_) | Response::Unidentified(_) => {
                    "reads and verifications"
                }
            };
            *coverage.entry(event).or_default() += 1;
        }
        let mut hasher = DefaultHasher::new();
        let packets = network::with(|network| network.trace_hash());
        (packets, &history.calls).hash(&mut hasher);
        // An event's data can contain random values that the seed does not determine.
        for event in history.streams.iter().flatten() {
            (event.position, event.revocation.is_some(), &event.origin).hash(&mut hasher);
        }
        Self {
            seeds: 1,
            simulated_ms: network::now_ms(),
            calls: history.calls.len() as u64,
            trace: hasher.finish(),
            coverage: coverage
                .into_iter()
                .map(|(event, count)| (event.to_owned(), count))
                .collect(),
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.seeds += other.seeds;
        self.simulated_ms += other.simulated_ms;
        self.calls += other.calls;
        self.trace = self.trace.wrapping_add(other.trace);
        for (event, count) in &other.coverage {
            *self.coverage.entry(event.clone()).or_default() += count;
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (event, count) in &self.coverage {
            writeln!(f, "{count:>10} {event}")?;
        }
        writeln!(
            f,
            "{} seeds passed: {} calls in {:.2} simulated hours, trace {:016x}",
            self.seeds,
            self.calls,
            self.simulated_ms as f64 / 3_600_000.0,
            self.trace
        )
    }
}
