//! Measures how much processor time the benchmark did not get: what the host of a virtual machine
//! took (steal time), and what other processes used.

use super::options::RowId;
use serde::Serialize;

/// A row is disturbed if the host and other processes took more than this share of the machine.
const NOISY_PERCENT: f64 = 5.0;

/// The shares of a measurement with fewer ticks would be too coarse.
const TICKS_MIN: u64 = 200;

/// The processor time since the machine started, in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MachineTicks {
    all: u64,
    stolen: u64,
    /// Neither of the benchmark's process group nor of the kernel's threads, which write its files.
    others: i64,
}

/// What disturbed one measurement, in percent of the time of all processors.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct RowNoise {
    /// The row that was measured.
    pub row: RowId,
    /// The host ran something else.
    pub steal_percent: f64,
    /// Other processes ran.
    pub other_processes_percent: f64,
}

impl MachineTicks {
    /// Reads the counters; `None` if the system does not report them.
    #[must_use]
    pub fn now() -> Option<Self> {
        let group = i64::from(rustix::process::getpgrp().as_raw_nonzero().get());
        let processes = std::fs::read_dir("/proc").ok()?.flatten();
        let own = processes
            .filter(|it| it.file_name().to_string_lossy().parse::<u32>().is_ok())
            .filter_map(|it| std::fs::read_to_string(it.path().join("stat")).ok())
            .filter_map(|stat| own_ticks(&stat, group))
            .sum();
        Self::parse(&std::fs::read_to_string("/proc/stat").ok()?, own)
    }

    fn parse(stat: &str, own: i64) -> Option<Self> {
        let words = stat.lines().next()?.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = words.map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let [user, nice, system, _idle, _iowait, irq, softirq, stolen] = ticks[..] else {
            return None;
        };
        Some(Self {
            all: ticks.iter().sum(),
            stolen,
            others: i64::try_from(user + nice + system + irq + softirq).ok()? - own,
        })
    }

    /// What disturbed `row` between this reading and a later one; `None` if too few ticks have passed.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "ticks of one run")]
    pub fn until(self, later: Self, row: RowId) -> Option<RowNoise> {
        let all = later
            .all
            .checked_sub(self.all)
            .filter(|it| *it >= TICKS_MIN)? as f64;
        Some(RowNoise {
            row,
            steal_percent: 100.0 * later.stolen.saturating_sub(self.stolen) as f64 / all,
            other_processes_percent: 100.0 * (later.others - self.others).max(0) as f64 / all,
        })
    }
}

/// The time of a process and of its ended children, if it is in `group` or a thread of the kernel.
fn own_ticks(stat: &str, group: i64) -> Option<i64> {
    const KERNEL_THREAD: i64 = 0x0020_0000;
    // After the name: the group is word 2, the flags are word 6, and the times are words 11 to 14.
    let words: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |at: usize| words.get(at)?.parse::<i64>().ok();
    let is_own = number(2)? == group || number(6)? & KERNEL_THREAD != 0;
    is_own.then(|| (11..=14).map(number).sum())?
}

impl RowNoise {
    fn percent(&self) -> f64 {
        self.steal_percent + self.other_processes_percent
    }
}

/// Whether any measurement was disturbed.
#[must_use]
pub fn is_noisy(rows: &[RowNoise]) -> bool {
    rows.iter().any(|it| it.percent() > NOISY_PERCENT)
}

/// One sentence about the most disturbed measurement.
#[must_use]
pub fn in_words(rows: &[RowNoise]) -> String {
    let Some(worst) = rows
        .iter()
        .max_by(|a, b| a.percent().total_cmp(&b.percent()))
    else {
        return "The noise of the machine was not measured.".to_owned();
    };
    let verdict = if is_noisy(rows) {
        "NOISY MACHINE"
    } else {
        "Quiet machine"
    };
    format!(
        "{verdict}: in the most disturbed row, {:?}, the host took {:.1} % of the processor time (steal) and other processes {:.1} %.",
        worst.row, worst.steal_percent, worst.other_processes_percent
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(own: i64, stolen: u64) -> RowNoise {
        let before = MachineTicks::parse("cpu  100 0 50 800 0 0 0 50 0 0\ncpu0 1", 120);
        let after = format!(
            "cpu  700 10 240 {} 0 0 0 {} 0 0",
            1_000 - stolen,
            50 + stolen
        );
        let after = MachineTicks::parse(&after, 120 + own).expect("valid");
        let noise = before.expect("valid").until(after, RowId::P3);
        noise.expect("time has passed")
    }

    #[test]
    fn own_time_is_no_noise() {
        let shares = |it: RowNoise| (it.steal_percent, it.other_processes_percent);
        assert_eq!(shares(noise(800, 0)), (0.0, 0.0));
        assert_eq!(shares(noise(600, 30)), (3.0, 20.0));
        assert_eq!(shares(noise(810, 0)), (0.0, 0.0));
        assert_eq!(MachineTicks::parse("cpu 1 2", 0), None);
    }

    #[test]
    fn short_measurement_has_no_shares() {
        let at =
            |user| MachineTicks::parse(&format!("cpu {user} 0 0 0 0 0 0 0"), 0).expect("valid");
        assert_eq!(at(0).until(at(TICKS_MIN - 1), RowId::P3), None);
        assert!(at(0).until(at(TICKS_MIN), RowId::P3).is_some());
    }

    #[test]
    fn own_time_includes_children_and_kernel_threads() {
        let stat =
            |group, flags| format!("7 (a) b) S 1 {group} 7 0 -1 {flags} 9 0 0 0 40 2 5 3 20");
        assert_eq!(own_ticks(&stat(7, 0), 7), Some(50));
        assert_eq!(own_ticks(&stat(0, 0x0020_8040), 7), Some(50));
        assert_eq!(own_ticks(&stat(8, 0x0040_0000), 7), None);
    }

    #[test]
    fn most_disturbed_row_decides() {
        assert!(in_words(&[noise(780, 20)]).starts_with("Quiet machine"));
        let words = in_words(&[noise(800, 0), noise(770, 30)]);
        assert!(
            words.starts_with("NOISY") && words.contains("3.0 % of the"),
            "{words}"
        );
        assert!(in_words(&[]).contains("not measured"));
    }
}
