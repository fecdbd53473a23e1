//! Summary statistics.

use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct RoundSpread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    /// The raw values, in their original order.
    pub(crate) rounds: Vec<f64>,
}

impl RoundSpread {
    /// Returns `None` if `rounds` is empty.
    pub(crate) fn from_rounds(rounds: Vec<f64>) -> Option<Self> {
        let mut sorted = rounds.clone();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let median = f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
        Some(Self {
            median,
            min,
            max,
            rounds,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_lies_in_the_middle() {
        let spread = |rounds: &[f64]| {
            RoundSpread::from_rounds(rounds.to_vec()).map(|it| (it.min, it.median, it.max))
        };
        assert_eq!(spread(&[9.0, 1.0, 2.0]), Some((1.0, 2.0, 9.0)));
        assert_eq!(spread(&[9.0, 1.0, 2.0, 4.0]), Some((1.0, 3.0, 9.0)));
        assert_eq!(spread(&[]), None);
    }
}
