//! One line of the table: Curfew's result and, optionally, a peer's.

use super::progress::grouped;
use super::spread::RoundSpread;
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
pub(crate) struct Line {
    what: String,
    unit: Unit,
    curfew: RoundSpread,
    peer: Option<PeerFigure>,
}

#[derive(Debug, Serialize)]
struct PeerFigure {
    name: &'static str,
    figure: RoundSpread,
    /// Curfew's result divided by the peer's. Computed per round, so that changes in machine speed
    /// cancel out.
    ratio: RoundSpread,
}

impl Line {
    pub(crate) fn new(what: impl Into<String>, unit: Unit, rounds: Vec<f64>) -> Self {
        Self {
            what: what.into(),
            unit,
            curfew: spread(rounds),
            peer: None,
        }
    }

    /// Adds the peer's results for the same rounds.
    pub(crate) fn beside(mut self, name: &'static str, rounds: Vec<f64>) -> Self {
        let pairs = self.curfew.rounds.iter().zip(&rounds);
        let ratio = spread(pairs.map(|(curfew, peer)| curfew / peer).collect());
        self.peer = Some(PeerFigure {
            name,
            figure: spread(rounds),
            ratio,
        });
        self
    }

    pub(crate) fn markdown(&self) -> String {
        let (what, unit) = (&self.what, self.unit);
        let curfew = unit.format(self.curfew.median);
        match &self.peer {
            Some(peer) => {
                let RoundSpread {
                    median, min, max, ..
                } = peer.ratio;
                let (name, figure) = (peer.name, unit.format(peer.figure.median));
                format!(
                    "| {what} | {curfew} | {name}: {figure} | {median:.2} ({min:.2} to {max:.2}) |"
                )
            }
            None if self.curfew.rounds.len() == 1 => format!("| {what} | {curfew} | | |"),
            None => {
                let (min, max) = (unit.format(self.curfew.min), unit.format(self.curfew.max));
                format!("| {what} | {curfew} ({min} to {max}) | | |")
            }
        }
    }
}

impl Unit {
    fn format(self, value: f64) -> String {
        let whole = grouped(value.round() as u64);
        match self {
            Self::PerSecond => format!("{whole}/s"),
            Self::Milliseconds if value < 1.0 => format!("{value:.3} ms"),
            Self::Milliseconds if value < 10.0 => format!("{value:.1} ms"),
            Self::Milliseconds => format!("{whole} ms"),
            Self::Microseconds => format!("{whole} µs"),
            Self::Bytes => format!("{whole} bytes"),
            Self::Megabytes => format!("{whole} MB"),
            Self::Count => whole,
        }
    }
}

fn spread(rounds: Vec<f64>) -> RoundSpread {
    RoundSpread::from_rounds(rounds).expect("a run has at least one round")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_taken_round_by_round() {
        let line = Line::new("Logins", Unit::PerSecond, vec![1_000.0, 4_000.0, 9_000.0])
            .beside("etcd", vec![1_000.0, 500.0, 3_000.0]);
        assert_eq!(
            line.markdown(),
            "| Logins | 4,000/s | etcd: 1,000/s | 3.00 (1.00 to 8.00) |"
        );
    }

    #[test]
    fn line_without_peer_shows_its_own_spread() {
        let markdown = |rounds| Line::new("Time", Unit::Milliseconds, rounds).markdown();
        assert_eq!(
            markdown(vec![0.031, 2.54, 4_100.4]),
            "| Time | 2.5 ms (0.031 ms to 4,100 ms) | | |"
        );
        assert_eq!(markdown(vec![12.0]), "| Time | 12 ms | | |");
    }
}
