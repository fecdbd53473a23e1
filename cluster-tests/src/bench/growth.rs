//! The figures of `--growth`: how rows change with the number of sessions, of nodes and of
//! verifiers. [`super::picture`] draws them.

use super::NoFigure;
use super::figure::RoundSpread;
use super::options::RowId;
use super::progress::grouped;
use super::report::Unit;
use super::revocations::Lapses;
use serde::Serialize;
use serde_json::{Value, json};

/// The sizes of one measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Scale {
    /// Stored sessions.
    pub sessions: u64,
    /// Nodes of the cluster.
    pub nodes: u64,
    /// Verifiers; only P5 has any.
    pub verifiers: u64,
}

/// The size that changes in a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Axis {
    /// The stored sessions.
    Sessions,
    /// The nodes.
    Nodes,
    /// The verifiers.
    Verifiers,
}

impl Axis {
    /// What the axis counts.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sessions => "sessions",
            Self::Nodes => "nodes",
            Self::Verifiers => "verifiers",
        }
    }

    /// The size of `scale` on this axis.
    #[must_use]
    pub fn value_at(self, scale: Scale) -> u64 {
        match self {
            Self::Sessions => scale.sessions,
            Self::Nodes => scale.nodes,
            Self::Verifiers => scale.verifiers,
        }
    }
}

/// What to measure, and at which sizes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GrowthPlan {
    /// The rows to measure.
    pub rows: Vec<RowId>,
    /// The sizes that stay while another one changes.
    pub base: Scale,
    sessions: [u64; 3],
    nodes: [u64; 3],
    verifiers: [u64; 4],
}

impl GrowthPlan {
    /// The rows whose growth can be measured.
    pub const ROWS: [RowId; 5] = [RowId::P3, RowId::P5, RowId::S1, RowId::S2, RowId::S3];

    /// A plan with up to `sessions` sessions.
    #[must_use]
    pub fn new(rows: Vec<RowId>, sessions: u64, quick: bool) -> Self {
        let sessions = [sessions / 100, sessions / 10, sessions];
        let verifiers = if quick {
            [1, 10, 100, 500]
        } else {
            [10, 100, 1_000, 5_000]
        };
        Self {
            rows,
            base: Scale {
                sessions: sessions[1],
                nodes: 3,
                verifiers: verifiers[2],
            },
            sessions,
            nodes: [1, 3, 5],
            verifiers,
        }
    }

    /// The scales of one axis. They differ from the base only on that axis.
    #[must_use]
    pub fn along(&self, axis: Axis) -> Vec<Scale> {
        let base = self.base;
        match axis {
            Axis::Sessions => self
                .sessions
                .map(|sessions| Scale { sessions, ..base })
                .to_vec(),
            Axis::Nodes => self.nodes.map(|nodes| Scale { nodes, ..base }).to_vec(),
            Axis::Verifiers => self
                .verifiers
                .map(|verifiers| Scale { verifiers, ..base })
                .to_vec(),
        }
    }

    /// The scales that need a cluster of their own, each once.
    #[must_use]
    pub fn clusters(&self) -> Vec<Scale> {
        let other_nodes = self
            .along(Axis::Nodes)
            .into_iter()
            .filter(|it| *it != self.base);
        other_nodes.chain(self.along(Axis::Sessions)).collect()
    }
}

/// One kind of figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Measure {
    /// The row to which it belongs.
    pub row: RowId,
    /// What is measured, in a few words.
    pub what: &'static str,
    /// The unit of the figures.
    pub unit: Unit,
    /// The sizes that change.
    pub axes: &'static [Axis],
}

/// The rounds of one measure at one scale.
#[derive(Debug, Clone)]
pub struct PointFigures {
    /// Curfew's rounds.
    pub ours: RoundSpread,
    /// The rounds of as many bare sockets, in P5.
    pub sockets: Option<RoundSpread>,
    /// The failures of the feed, in P5.
    pub lapses: Option<Lapses>,
}

/// One measure along one axis.
#[derive(Debug, Clone)]
pub struct Series {
    /// What is measured.
    pub measure: Measure,
    /// The size that changes.
    pub axis: Axis,
    /// The figures at each scale, or the reason why there are none.
    pub points: Vec<(Scale, Result<PointFigures, NoFigure>)>,
}

impl Series {
    /// The headings of [`Self::cells`].
    pub const HEADER: [&str; 6] = [
        "row",
        "growth of",
        "with",
        "ours",
        "as many bare sockets",
        "remark",
    ];

    /// One line of a table for each point.
    pub fn cells(&self) -> impl Iterator<Item = [String; 6]> {
        let Measure {
            row, what, unit, ..
        } = self.measure;
        self.points.iter().map(move |(scale, figures)| {
            let (ours, sockets, remark) = match figures {
                Ok(it) => (
                    unit.with_spread(&it.ours),
                    it.sockets.as_ref().map(|it| unit.with_spread(it)),
                    it.lapses.map(|it| it.to_string()).unwrap_or_default(),
                ),
                Err(why) => ("-".to_owned(), None, format!("skipped ({why})")),
            };
            let size = format!(
                "{}: {}",
                self.axis.name(),
                grouped(self.axis.value_at(*scale))
            );
            [
                format!("{row:?}"),
                what.to_owned(),
                size,
                ours,
                sockets.unwrap_or_default(),
                remark,
            ]
        })
    }

    /// The series with the values of all rounds.
    #[must_use]
    pub fn json(&self) -> Value {
        let point = |(scale, figures): &(Scale, Result<PointFigures, NoFigure>)| match figures {
            Ok(it) => {
                json!({"at": scale, "ours": it.ours, "peer": it.sockets, "lapses": it.lapses})
            }
            Err(why) => json!({"at": scale, "why": why.to_string()}),
        };
        let Measure {
            row, what, unit, ..
        } = self.measure;
        let points: Vec<Value> = self.points.iter().map(point).collect();
        json!({"row": row, "what": what, "unit": unit, "axis": self.axis, "points": points})
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::bench) fn plan() -> GrowthPlan {
        GrowthPlan::new(GrowthPlan::ROWS.to_vec(), 1_000_000, false)
    }

    /// P5 with 1, 3 and 5 nodes. The second point has failed, and the third has lost a stream.
    pub(in crate::bench) fn series() -> Series {
        let figures = |rounds: [f64; 3], streams_lost| PointFigures {
            ours: RoundSpread::from_rounds(rounds.to_vec()).expect("there are rounds"),
            sockets: RoundSpread::from_rounds(vec![10.0]),
            lapses: Some(Lapses {
                streams_lost,
                stale: 0,
            }),
        };
        let results = [
            Ok(figures([20.0, 15.0, 30.0], 0)),
            Err(NoFigure::because("no leader")),
            Ok(figures([40.0, 35.0, 90.0], 1)),
        ];
        Series {
            measure: Measure {
                row: RowId::P5,
                what: "p99 <&>",
                unit: Unit::Milliseconds,
                axes: &[Axis::Nodes],
            },
            axis: Axis::Nodes,
            points: plan().along(Axis::Nodes).into_iter().zip(results).collect(),
        }
    }

    #[test]
    fn one_size_changes_at_a_time() {
        let sizes = |scales: Vec<Scale>| -> Vec<_> {
            scales
                .iter()
                .map(|it| (it.sessions, it.nodes, it.verifiers))
                .collect()
        };
        assert_eq!(
            sizes(plan().clusters()),
            [
                (100_000, 1, 1_000),
                (100_000, 5, 1_000),
                (10_000, 3, 1_000),
                (100_000, 3, 1_000),
                (1_000_000, 3, 1_000)
            ]
        );
        assert_eq!(
            sizes(plan().along(Axis::Verifiers)),
            [10, 100, 1_000, 5_000].map(|it| (100_000, 3, it))
        );
    }

    #[test]
    fn point_shows_its_spread_or_its_failure() {
        let cells: Vec<_> = series().cells().collect();
        assert_eq!(
            cells[0][2..],
            [
                "nodes: 1",
                "20 ms (15..30)",
                "10 ms",
                "0 streams lost, 0 stale"
            ]
        );
        assert_eq!(cells[1][2..], ["nodes: 3", "-", "", "skipped (no leader)"]);
        let points = &series().json()["points"];
        assert_eq!(points[0]["ours"]["rounds"], json!([20.0, 15.0, 30.0]));
        assert_eq!(points[1]["why"], "no leader");
        assert_eq!(points[2]["at"]["nodes"], 5);
    }
}
