//! One line of the table: Curfew's result and, optionally, a peer's.

use super::progress::format_thousands;
use super::stats::Summary;
use serde::Serialize;

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    PerSecond,
    Milliseconds,
    Microseconds,
    Bytes,
    Megabytes,
    Count,
}

#[derive(Debug, Serialize)]
pub(crate) struct ReportLine {
    what: String,
    unit: Unit,
    curfew: Summary,
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu_us_per_operation: Option<Summary>,
    peer: Option<PeerResult>,
}

#[derive(Debug, Serialize)]
struct PeerResult {
    name: &'static str,
    figure: Summary,
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu_us_per_operation: Option<Summary>,
    /// Curfew's result divided by the peer's. Computed per round, so that changes in machine speed
    /// cancel out.
    ratio: Summary,
    /// The round that the table shows, so that the figures in a row agree.
    #[serde(skip)]
    shown_round: usize,
}

impl ReportLine {
    pub(crate) fn new(label: impl Into<String>, unit: Unit, rounds: Vec<f64>) -> Self {
        Self {
            what: label.into(),
            unit,
            curfew: summarize(rounds),
            cpu_us_per_operation: None,
            peer: None,
        }
    }

    /// Adds the peer's results for the same rounds.
    pub(crate) fn with_peer(mut self, name: &'static str, rounds: Vec<f64>) -> Self {
        let pairs = self.curfew.rounds.iter().zip(&rounds);
        let ratio = summarize(pairs.map(|(curfew, peer)| curfew / peer).collect());
        let mut by_ratio: Vec<usize> = (0..ratio.rounds.len()).collect();
        by_ratio.sort_by(|left, right| ratio.rounds[*left].total_cmp(&ratio.rounds[*right]));
        self.peer = Some(PeerResult {
            shown_round: by_ratio[(by_ratio.len() - 1) / 2],
            name,
            figure: summarize(rounds),
            cpu_us_per_operation: None,
            ratio,
        });
        self
    }

    /// Shows the same round as `other`, which has the same baseline, instead of the one with the
    /// median ratio.
    pub(crate) fn showing_round_of(mut self, other: &Self) -> Self {
        if let Some((peer, other)) = self.peer.as_mut().zip(other.peer.as_ref()) {
            peer.shown_round = other.shown_round;
        }
        self
    }

    /// Adds the servers' CPU time per operation for the same rounds.
    pub(crate) fn with_cpu(mut self, curfew_us: Vec<f64>, peer_us: Vec<f64>) -> Self {
        self.cpu_us_per_operation = Summary::from_values(curfew_us);
        if let Some(peer) = &mut self.peer {
            peer.cpu_us_per_operation = Summary::from_values(peer_us);
        }
        self
    }

    pub(crate) fn to_markdown(&self) -> String {
        let label = &self.what;
        let unit = self.unit;
        let curfew = unit.format(self.curfew.median);
        match &self.peer {
            Some(peer) => {
                let Summary {
                    rounds: ratios,
                    min,
                    max,
                    ..
                } = &peer.ratio;
                let round = peer.shown_round;
                let ratio = ratios[round];
                let name = peer.name;
                let cell = |figure: &Summary, cpu: Option<&Summary>| {
                    let figure = unit.format(figure.rounds[round]);
                    match cpu {
                        Some(cpu) => format!("{figure} ({:.1} µs CPU)", cpu.rounds[round]),
                        None => figure,
                    }
                };
                let curfew = cell(&self.curfew, self.cpu_us_per_operation.as_ref());
                let value = cell(&peer.figure, peer.cpu_us_per_operation.as_ref());
                format!(
                    "| {label} | {curfew} | {name}: {value} | {ratio:.2} ({min:.2} to {max:.2}) |"
                )
            }
            None if self.curfew.rounds.len() == 1 => format!("| {label} | {curfew} | | |"),
            None => {
                let min = unit.format(self.curfew.min);
                let max = unit.format(self.curfew.max);
                format!("| {label} | {curfew} ({min} to {max}) | | |")
            }
        }
    }
}

impl Unit {
    fn format(self, value: f64) -> String {
        let rounded = format_thousands(value.round() as u64);
        match self {
            Self::PerSecond => format!("{rounded}/s"),
            Self::Milliseconds if value < 1.0 => format!("{value:.3} ms"),
            Self::Milliseconds if value < 10.0 => format!("{value:.1} ms"),
            Self::Milliseconds => format!("{rounded} ms"),
            Self::Microseconds => format!("{rounded} µs"),
            Self::Bytes => format!("{rounded} bytes"),
            Self::Megabytes => format!("{rounded} MB"),
            Self::Count => rounded,
        }
    }
}

fn summarize(rounds: Vec<f64>) -> Summary {
    Summary::from_values(rounds).expect("a run has at least one round")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_computed_per_round() {
        let line = ReportLine::new("Logins", Unit::PerSecond, vec![1_000.0, 4_000.0, 9_000.0])
            .with_peer("etcd", vec![1_000.0, 500.0, 3_000.0]);
        assert_eq!(
            line.to_markdown(),
            "| Logins | 9,000/s | etcd: 3,000/s | 3.00 (1.00 to 8.00) |"
        );
    }

    #[test]
    fn cpu_time_comes_from_the_round_that_is_shown() {
        let line = ReportLine::new("Logins", Unit::PerSecond, vec![1.0, 8.0, 3.0])
            .with_peer("etcd", vec![1.0; 3])
            .with_cpu(vec![10.0, 20.0, 30.0], vec![40.0, 50.0, 60.0]);
        assert_eq!(
            line.to_markdown(),
            "| Logins | 3/s (30.0 µs CPU) | etcd: 1/s (60.0 µs CPU) | 3.00 (1.00 to 8.00) |"
        );
        let json = serde_json::to_value(line).unwrap();
        assert_eq!(json["cpu_us_per_operation"]["median"], 20.0);
        assert_eq!(json["peer"]["cpu_us_per_operation"]["median"], 50.0);
    }

    #[test]
    fn line_without_peer_shows_min_and_max() {
        let markdown = |rounds| ReportLine::new("Time", Unit::Milliseconds, rounds).to_markdown();
        assert_eq!(
            markdown(vec![0.031, 2.54, 4_100.4]),
            "| Time | 2.5 ms (0.031 ms to 4,100 ms) | | |"
        );
        assert_eq!(markdown(vec![12.0]), "| Time | 12 ms | | |");
    }
}
