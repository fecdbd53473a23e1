//! A progress bar on standard error.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::IsTerminal as _;

/// A progress bar for one phase; dropping it removes the bar.
pub(crate) struct Meter(ProgressBar);

impl Meter {
    /// Creates a bar with `steps` steps. Draws nothing if standard error is not a terminal.
    pub(crate) fn new(what: &'static str, steps: u64) -> Self {
        let template = "{msg:24} [{bar:40}] {pos}/{len} {elapsed} {prefix}";
        Self::with(what, Some(steps), template)
    }

    /// Creates a counter for work whose number of steps is unknown.
    pub(crate) fn counting(what: &'static str) -> Self {
        Self::with(what, None, "{msg:24} {pos} {elapsed} {prefix}")
    }

    fn with(what: &'static str, steps: Option<u64>, template: &str) -> Self {
        let target = if std::io::stderr().is_terminal() {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let bar = ProgressBar::with_draw_target(steps, target).with_message(what);
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        Self(bar)
    }

    /// Sets the position and status text. `steps` is clamped, because the last round can end late.
    pub(crate) fn at(&self, steps: u64, word: String) {
        self.0.set_prefix(word);
        self.0
            .set_position(self.0.length().map_or(steps, |all| steps.min(all)));
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_exceeds_the_total() {
        let meter = Meter::new("revoking", 30);
        for (steps, shown) in [(29, 29), (31, 30)] {
            meter.at(steps, String::new());
            assert_eq!(meter.0.position(), shown);
        }
    }
}
