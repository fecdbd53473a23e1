//! Statistics for simulations that passed.

use super::notes::Reached;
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
    reached: BTreeMap<String, u64>,
}

impl Summary {
    pub(super) fn new(history: &History, mut reached: Reached) -> Self {
        for call in &history.calls {
            let what = match call.response {
                Response::Done { count: 0, .. } if matches!(call.request, Request::Save(_)) => {
                    "late saves dropped"
                }
                Response::Refused if history.probes.watches.contains_key(&call.number) => {
                    "transactions rejected"
                }
                Response::Unavailable if history.probes.disk_rejections.contains(&call.number) => {
                    "writes rejected by a full disk"
                }
                Response::Done { .. } | Response::Acknowledged => "writes done",
                Response::Refused => "writes refused",
                Response::Replayed(_) => "writes replayed",
                Response::Unknown => "calls with an unknown outcome",
                Response::Unavailable => "calls while unavailable",
                Response::Confirmed => "confirmations",
                Response::Verdict(..) | Response::Value(_) | Response::Unidentified(_) => {
                    "reads and verifications"
                }
            };
            *reached.entry(what).or_default() += 1;
        }
        let mut trace = DefaultHasher::new();
        let packets = network::with(|network| network.trace());
        (packets, &history.calls).hash(&mut trace);
        // An event's data can contain random values that the seed does not determine.
        for event in history.streams.iter().flatten() {
            (event.position, event.revocation.is_some(), &event.origin).hash(&mut trace);
        }
        Self {
            seeds: 1,
            simulated_ms: network::now_ms(),
            calls: history.calls.len() as u64,
            trace: trace.finish(),
            reached: reached
                .into_iter()
                .map(|(what, count)| (what.to_owned(), count))
                .collect(),
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.seeds += other.seeds;
        self.simulated_ms += other.simulated_ms;
        self.calls += other.calls;
        self.trace = self.trace.wrapping_add(other.trace);
        for (what, count) in &other.reached {
            *self.reached.entry(what.clone()).or_default() += count;
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, count) in &self.reached {
            writeln!(f, "{count:>10} {what}")?;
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
