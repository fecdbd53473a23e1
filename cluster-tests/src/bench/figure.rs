//! Computes medians, spreads and verdicts.

use serde::Serialize;

/// The results of several rounds.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RoundSpread {
    /// The value in the middle. For an even number of rounds, the mean of the two in the middle.
    pub median: f64,
    /// The smallest value.
    pub min: f64,
    /// The largest value.
    pub max: f64,
    /// All values, in the order of the rounds.
    pub rounds: Vec<f64>,
}

impl RoundSpread {
    /// Computes the spread of these rounds; `None` if there are none.
    #[must_use]
    pub fn from_rounds(rounds: Vec<f64>) -> Option<Self> {
        let mut sorted = rounds.clone();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let middle = sorted.len() / 2;
        let median = if sorted.len() % 2 == 1 {
            sorted[middle]
        } else {
            f64::midpoint(sorted[middle - 1], sorted[middle])
        };
        Some(Self {
            median,
            min,
            max,
            rounds,
        })
    }

    /// The distance from the smallest to the largest value, in percent of the median; `None` if the
    /// median is zero.
    #[must_use]
    pub fn width_percent(&self) -> Option<f64> {
        (self.median > 0.0).then(|| 100.0 * (self.max - self.min) / self.median)
    }

    /// Divides these values by those of `other`, round by round. The two values of a round were
    /// measured shortly one after the other, so a machine that becomes slower affects both. `None`
    /// if there is no round, the numbers of rounds differ, or a value of `other` is zero.
    #[must_use]
    pub fn over(&self, other: &Self) -> Option<Self> {
        let comparable =
            self.rounds.len() == other.rounds.len() && other.rounds.iter().all(|it| *it > 0.0);
        comparable
            .then(|| {
                self.rounds
                    .iter()
                    .zip(&other.rounds)
                    .map(|(a, b)| a / b)
                    .collect()
            })
            .and_then(Self::from_rounds)
    }
}

/// The value below which `percent` of the sorted values lie (nearest rank); `None` if there are no
/// values.
#[must_use]
pub fn percentile(sorted: &[u64], percent: usize) -> Option<u64> {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

/// The target of a row.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(tag = "kind", content = "value", rename_all = "snake_case")]
pub enum RowTarget {
    /// The ratio to the peer must be at least this.
    RatioAtLeast(f64),
    /// The ratio to the peer must be at most this.
    RatioAtMost(f64),
    /// Curfew's own figure must be at most this.
    AtMost(f64),
    /// Curfew's own figure must be at least this.
    AtLeast(f64),
    /// The line only informs.
    None,
}

/// Whether a row meets its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetVerdict {
    /// The target is met.
    Pass,
    /// The target is missed.
    Short,
    /// The line has no target.
    NoTarget,
}

impl RowTarget {
    /// Compares the median with the target, without rounding it. `None` if the target needs a ratio
    /// that was not measured.
    #[must_use]
    pub fn judge(self, ours: &RoundSpread, ratio: Option<&RoundSpread>) -> Option<TargetVerdict> {
        let met = match self {
            Self::RatioAtLeast(least) => ratio?.median >= least,
            Self::RatioAtMost(most) => ratio?.median <= most,
            Self::AtMost(most) => ours.median <= most,
            Self::AtLeast(least) => ours.median >= least,
            Self::None => return Some(TargetVerdict::NoTarget),
        };
        Some(if met {
            TargetVerdict::Pass
        } else {
            TargetVerdict::Short
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spread(rounds: &[f64]) -> RoundSpread {
        RoundSpread::from_rounds(rounds.to_vec()).expect("there are rounds")
    }

    #[test]
    fn spread_has_median_and_keeps_round_order() {
        let odd = spread(&[3.0, 1.0, 2.0]);
        assert_eq!(
            (odd.median, odd.min, odd.max, odd.rounds.as_slice()),
            (2.0, 1.0, 3.0, &[3.0, 1.0, 2.0][..])
        );
        assert_eq!(spread(&[4.0, 1.0, 2.0, 3.0]).median, 2.5);
        assert_eq!(spread(&[7.0]).median, 7.0);
        assert_eq!(RoundSpread::from_rounds(Vec::new()), None);
    }

    #[test]
    fn ratio_is_computed_round_by_round() {
        let ratio = spread(&[10.0, 40.0, 30.0])
            .over(&spread(&[10.0, 20.0, 10.0]))
            .expect("comparable");
        assert_eq!(ratio.rounds, [1.0, 2.0, 3.0]);
        assert_eq!((ratio.median, ratio.min, ratio.max), (2.0, 1.0, 3.0));
        assert_eq!(spread(&[1.0, 2.0]).over(&spread(&[1.0])), None);
        assert_eq!(spread(&[1.0]).over(&spread(&[0.0])), None);
    }

    #[test]
    fn percentiles_are_of_the_nearest_rank() {
        let hundred: Vec<u64> = (1..=100).collect();
        assert_eq!(percentile(&hundred, 50), Some(50));
        assert_eq!(percentile(&hundred, 99), Some(99));
        assert_eq!(percentile(&hundred, 100), Some(100));
        assert_eq!(percentile(&[5, 6, 7], 99), Some(7));
        assert_eq!(percentile(&[5], 0), Some(5));
        assert_eq!(percentile(&[], 50), None);
    }

    #[test]
    fn target_is_met_exactly_at_its_limit() {
        let (ours, exact) = (spread(&[0.7]), spread(&[2.0]));
        assert_eq!(
            RowTarget::RatioAtLeast(2.0).judge(&ours, Some(&exact)),
            Some(TargetVerdict::Pass)
        );
        assert_eq!(
            RowTarget::RatioAtLeast(2.0).judge(&ours, Some(&spread(&[1.9999]))),
            Some(TargetVerdict::Short)
        );
        assert_eq!(
            RowTarget::RatioAtMost(2.0).judge(&ours, Some(&exact)),
            Some(TargetVerdict::Pass)
        );
        assert_eq!(
            RowTarget::RatioAtMost(2.0).judge(&ours, Some(&spread(&[2.0001]))),
            Some(TargetVerdict::Short)
        );
        assert_eq!(
            RowTarget::AtMost(0.7).judge(&ours, None),
            Some(TargetVerdict::Pass)
        );
        assert_eq!(
            RowTarget::AtMost(0.6).judge(&ours, None),
            Some(TargetVerdict::Short)
        );
        assert_eq!(
            RowTarget::AtLeast(0.7).judge(&ours, None),
            Some(TargetVerdict::Pass)
        );
        assert_eq!(
            RowTarget::AtLeast(0.8).judge(&ours, None),
            Some(TargetVerdict::Short)
        );
    }

    #[test]
    fn ratio_without_a_peer_has_no_verdict() {
        assert_eq!(
            RowTarget::RatioAtLeast(1.0).judge(&spread(&[9.0]), None),
            None
        );
    }
}
