//! Summary statistics.

use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Summary {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    /// The raw values, in their original order.
    pub(crate) rounds: Vec<f64>,
}

impl Summary {
    /// Returns `None` if `rounds` is empty.
    pub(crate) fn from_values(rounds: Vec<f64>) -> Option<Self> {
        let mut sorted = rounds.clone();
        sorted.sort_by(f64::total_cmp);
        let min = *sorted.first()?;
        let max = *sorted.last()?;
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
    fn computes_min_median_and_max() {
        let summarize = |rounds: &[f64]| {
            Summary::from_values(rounds.to_vec())
                .map(|summary| (summary.min, summary.median, summary.max))
        };
        assert_eq!(summarize(&[9.0, 1.0, 2.0]), Some((1.0, 2.0, 9.0)));
        assert_eq!(summarize(&[9.0, 1.0, 2.0, 4.0]), Some((1.0, 3.0, 9.0)));
        assert_eq!(summarize(&[]), None);
    }
}
