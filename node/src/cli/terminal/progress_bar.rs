//! A progress bar on standard error.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::IsTerminal as _;

/// A progress bar for one phase; dropping it removes the bar.
pub(crate) struct ProgressMeter(ProgressBar);

impl ProgressMeter {
    /// Creates a bar with `steps` steps. Draws nothing if standard error is not a terminal.
    pub(crate) fn new(label: &'static str, steps: u64) -> Self {
        let template = "{msg:24} [{bar:40}] {pos}/{len} {elapsed} {prefix}";
        Self::with_template(label, Some(steps), template)
    }

    /// Creates a counter for work whose number of steps is unknown.
    pub(crate) fn counter(label: &'static str) -> Self {
        Self::with_template(label, None, "{msg:24} {pos} {elapsed} {prefix}")
    }

    fn with_template(label: &'static str, steps: Option<u64>, template: &str) -> Self {
        let target = if std::io::stderr().is_terminal() {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let bar = ProgressBar::with_draw_target(steps, target).with_message(label);
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        Self(bar)
    }

    /// Sets the position and status text. `steps` is clamped, because the last round can end late.
    pub(crate) fn update(&self, steps: u64, status: String) {
        self.0.set_prefix(status);
        self.0
            .set_position(self.0.length().map_or(steps, |total| steps.min(total)));
    }
}

impl Drop for ProgressMeter {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_exceeds_the_total() {
        let meter = ProgressMeter::new("revoking", 30);
        for (steps, expected) in [(29, 29), (31, 30)] {
            meter.update(steps, String::new());
            assert_eq!(meter.0.position(), expected);
        }
    }
}
