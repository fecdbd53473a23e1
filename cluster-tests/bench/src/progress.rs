//! Prints progress and the elapsed seconds to standard error.

use cluster_tests::clock::now_us;

#[derive(Debug, Clone, Copy)]
pub(crate) struct ProgressPrinter {
    began_us: u64,
}

impl ProgressPrinter {
    pub(crate) fn begin() -> Self {
        Self { began_us: now_us() }
    }

    pub(crate) fn say(&self, what: &str) {
        let seconds = (now_us() - self.began_us) / 1_000_000;
        eprintln!("[{seconds:4} s] {what}");
    }
}

/// Formats a number as `1,234,567`.
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_set_apart() {
        assert_eq!(
            [0, 12, 999, 1_000, 45_210, 1_234_567].map(grouped),
            ["0", "12", "999", "1,000", "45,210", "1,234,567"]
        );
    }
}
