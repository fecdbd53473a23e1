//! Prints progress and the elapsed seconds to standard error.

use cluster_tests::clock::now_us;

#[derive(Debug, Clone, Copy)]
pub(crate) struct ProgressPrinter {
    start_us: u64,
}

impl ProgressPrinter {
    pub(crate) fn start() -> Self {
        Self { start_us: now_us() }
    }

    pub(crate) fn print(&self, message: &str) {
        let seconds = (now_us() - self.start_us) / 1_000_000;
        eprintln!("[{seconds:4} s] {message}");
    }
}

/// Formats a number as `1,234,567`.
pub(crate) fn format_thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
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
    fn inserts_thousands_separators() {
        assert_eq!(
            [0, 12, 999, 1_000, 45_210, 1_234_567].map(format_thousands),
            ["0", "12", "999", "1,000", "45,210", "1,234,567"]
        );
    }
}
