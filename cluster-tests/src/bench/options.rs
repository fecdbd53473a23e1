//! The options of the benchmark, and the sizes and time limits that follow from them.

use super::growth::GrowthPlan;
use super::process::CALM_WITHIN;
use clap::{Parser, ValueEnum};
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;

/// With fewer rounds, a median says little.
pub const ROUNDS_SENSIBLE: usize = 5;
/// Seconds of the warm-up run, which is not counted.
pub const WARM_UP_SECONDS: u64 = 2;
/// The seconds in which a cluster must start. Rows that share a cluster count them once.
const COME_UP_SECONDS: u64 = 60;
/// The slowest accepted rate at which a node is filled, sessions per second.
const FILL_PER_SECOND_MIN: u64 = 1_500;
/// Extra seconds of a row for one late response. There is at most one, because it ends the row.
const LATE_SECONDS: u64 = 30;
/// The seconds from killing a leader until three nodes are fresh, at most.
const LOSS_SECONDS: u64 = 6;
/// How many seconds longer than its `--seconds` a run of `curfew bench revocation` may take. Its
/// verifiers must connect, and it waits for slow ones.
pub const EVERYWHERE_COME_UP_SECONDS: u64 = 60;
/// How many seconds longer it usually takes.
const EVERYWHERE_BESIDE_SECONDS: u64 = 20;
/// The time limit for one run of the verifier's own benchmark, seconds.
pub const VERIFY_WITHIN_SECONDS: u64 = 60;
/// The time limit for one restart of P8, seconds.
pub const RESTART_SECONDS: u64 = 30;
/// The time limit for one snapshot of P9, seconds.
pub const SNAPSHOT_SECONDS: u64 = 30;
/// The time limit for one round of the growth at all sizes, without the filling, seconds.
const GROWTH_ROUND_SECONDS: u64 = 400;
/// The time limit for measuring Redis, seconds.
const CONTEXT_SECONDS: u64 = 90;

/// A row of the results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[value(rename_all = "UPPER")]
pub enum RowId {
    /// Authenticate with a session token.
    P1,
    /// Authenticate with a JWT.
    P2,
    /// Start sessions on three nodes.
    P3,
    /// Revoke sessions, one at a time.
    P4,
    /// Revoke a session, until the last of many verifiers refuses it.
    P5,
    /// Authenticate on a follower with the read level strict.
    P6,
    /// The memory that a node needs for one session.
    P7,
    /// Restart a node with many sessions.
    P8,
    /// Start sessions while the node builds a snapshot.
    P9,
    /// Kill the leader, until the cluster works again.
    P10,
    /// End the sessions of all users, until all nodes and verifiers refuse them.
    L1,
    /// Follow three nodes with 10,000 verifiers, and kill one node.
    F1,
    /// Read the session of a web framework.
    S1,
    /// Store a changed session of a web framework on three nodes.
    S2,
    /// The memory that a node needs for a session with data.
    S3,
    /// Verify a JWT that the verifier has seen before.
    V1,
    /// Verify a new JWT, signed with ES256.
    V2,
    /// Verify a new JWT, signed with EdDSA.
    V3,
    /// The memory that a verifier needs for one revocation.
    V4,
    /// Like V1, while the verifier remembers many revocations.
    V5,
    /// P3, P5 and S1 to S3 at several sizes. It is measured only on request.
    Growth,
}

/// Compares Curfew with other programs on this machine, and prints one table. Start it with
/// scripts/bench, which builds the programs and stops them at the end.
#[derive(Debug, Clone, Parser)]
#[command(name = "bench")]
pub struct BenchOptions {
    /// Measure only these rows, for example P1,P3
    #[arg(long, value_delimiter = ',', value_enum, ignore_case = true)]
    pub only: Vec<RowId>,
    /// Measure how P3, P5 and S1 to S3 change with the number of sessions, nodes and verifiers, in
    /// place of the usual rows. --only chooses among these five
    #[arg(long)]
    pub growth: bool,
    /// Draw the growth into this SVG file
    #[arg(long, value_name = "FILE")]
    pub picture: Option<PathBuf>,
    /// The number of rounds of each row
    #[arg(long, default_value_t = ROUNDS_SENSIBLE, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=100))]
    pub rounds: usize,
    /// Use fewer sessions and shorter rounds. The table then says that its figures must not be
    /// quoted
    #[arg(long)]
    pub quick: bool,
    /// The number of sessions to store for P1, P2, P7 to P9, L1 and S3, and the largest number of
    /// the growth (default: 1,000,000; with --quick: 100,000)
    #[arg(long, value_parser = clap::value_parser!(u64).range(100..=5_000_000))]
    pub sessions: Option<u64>,
    /// Also write the figures to this file as JSON. With -, the JSON goes to standard output and
    /// the table to standard error
    #[arg(long, value_name = "FILE|-")]
    pub json: Option<PathBuf>,
    /// An empty directory for all data. It must be on a disk, not in memory
    #[arg(long, hide = true)]
    pub dir: PathBuf,
    /// The node program to measure. The last one counts
    #[arg(long, value_name = "FILE", value_parser = absolute, overrides_with = "node")]
    pub node: PathBuf,
    /// The program of the bare server
    #[arg(long, hide = true)]
    pub bare: PathBuf,
    /// The program that measures a verifier alone
    #[arg(long, hide = true)]
    pub verify: PathBuf,
    /// The commit from which the programs were built
    #[arg(long, hide = true, default_value = "unknown")]
    pub commit: String,
}

/// The absolute path, because the programs run in other directories.
fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

/// The sizes that follow from the options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BenchSizes {
    /// The rows to measure, in order.
    pub rows: Vec<RowId>,
    /// The number of rounds of each row.
    pub rounds: usize,
    /// Whether `--quick` is set.
    pub quick: bool,
    /// Sessions stored for P1, P2, P7 to P9, L1 and S3.
    pub sessions: u64,
    /// The number of credentials that the requests of P1, P2 and P6 use.
    pub sample: u64,
    /// Seconds of a run of P1, P2, P3 and P6.
    pub run_seconds: u64,
    /// The number of writes in a run of P4.
    pub writes: u64,
    /// How often P10 kills the leader.
    pub kills: usize,
    /// Seconds of a run of P5.
    pub everywhere_seconds: u64,
    /// The sizes of the growth, if it is measured.
    pub growth: Option<GrowthPlan>,
}

impl BenchOptions {
    /// Checks that the options fit together.
    ///
    /// # Errors
    /// What is wrong, and what to do.
    pub fn check(&self) -> Result<(), String> {
        let grows = |row: &&RowId| GrowthPlan::ROWS.contains(row) || **row == RowId::Growth;
        if let Some(row) = self.only.iter().find(|row| self.growth && !grows(row)) {
            return Err(format!(
                "--growth does not measure {row:?}; choose among {:?}",
                GrowthPlan::ROWS
            ));
        }
        if self.picture.is_some() && self.plan().growth.is_none() {
            return Err("--picture draws the growth; add --growth".to_owned());
        }
        Ok(())
    }

    fn growth_rows(&self) -> Vec<RowId> {
        let all = self.only.is_empty() || self.only.contains(&RowId::Growth);
        let rows = GrowthPlan::ROWS.into_iter();
        rows.filter(|row| all || self.only.contains(row)).collect()
    }

    /// Computes the sizes.
    #[must_use]
    pub fn plan(&self) -> BenchSizes {
        let sessions = self
            .sessions
            .unwrap_or(if self.quick { 100_000 } else { 1_000_000 });
        let mut rows = if self.growth {
            vec![RowId::Growth]
        } else if self.only.is_empty() {
            let all = RowId::value_variants().iter().copied();
            all.filter(|row| *row != RowId::Growth).collect()
        } else {
            self.only.clone()
        };
        rows.sort_unstable();
        rows.dedup();
        BenchSizes {
            growth: rows
                .contains(&RowId::Growth)
                .then(|| GrowthPlan::new(self.growth_rows(), sessions, self.quick)),
            rows,
            rounds: self.rounds,
            quick: self.quick,
            sessions,
            sample: sessions.min(if self.quick { 5_000 } else { 20_000 }),
            run_seconds: if self.quick { 2 } else { 8 },
            writes: if self.quick { 300 } else { 1_000 },
            kills: if self.quick { 10 } else { 30 },
            everywhere_seconds: if self.quick { 3 } else { 10 },
        }
    }
}

impl BenchSizes {
    /// Whether a row is to be measured.
    #[must_use]
    pub fn has(&self, row: RowId) -> bool {
        self.rows.contains(&row)
    }

    /// The time limit for filling a node with this many sessions.
    #[must_use]
    pub fn fill_within(sessions: u64) -> Duration {
        Duration::from_secs(10 + sessions / FILL_PER_SECOND_MIN)
    }

    /// The time limit for all kills of P10.
    #[must_use]
    pub fn kills_within(&self) -> Duration {
        Duration::from_secs(self.kills as u64 * LOSS_SECONDS)
    }

    /// The time limit for one run of P4.
    #[must_use]
    pub fn writes_within(&self) -> Duration {
        Duration::from_millis(10_000 + self.writes * 10)
    }

    /// The time limit for the whole benchmark, which usually takes less than half of it. Each part
    /// also has its own limit.
    #[must_use]
    pub fn bound(&self) -> Duration {
        let turns = (self.rounds as u64 + 1) * 2;
        // Before and after each run, the benchmark waits until all processes are idle.
        let calm = 2 * (CALM_WITHIN.as_secs() + 1);
        let driven = turns * (self.run_seconds + calm) + LATE_SECONDS;
        let single = self.has(RowId::P1) || self.has(RowId::P2);
        let trio = self.has(RowId::P3) || self.has(RowId::P4) || self.has(RowId::P6);
        let rows = self.rows.iter().map(|row| match row {
            RowId::P1 | RowId::P3 => driven,
            // P2 renews its credentials before each run. P6 writes its credentials and keys once,
            // before the first run.
            RowId::P2 | RowId::P6 => {
                driven + (self.rounds as u64 + 1) * Self::fill_within(self.sample).as_secs()
            }
            RowId::P4 => {
                turns * (self.writes_within().as_secs() + calm)
                    + (self.rounds as u64 + 1) * Self::fill_within(self.writes).as_secs()
            }
            // There are five kinds of runs: idle, under load, two with more verifiers, and those of
            // the bare sockets. One run may use its full time limit.
            RowId::P5 => {
                let runs = 5 * (self.rounds as u64 + 1);
                COME_UP_SECONDS
                    + runs * (self.everywhere_seconds + EVERYWHERE_BESIDE_SECONDS)
                    + EVERYWHERE_COME_UP_SECONDS
            }
            // V1 to V5 share the same runs, so each row counts a fifth of the time.
            RowId::V1 | RowId::V2 | RowId::V3 | RowId::V4 | RowId::V5 => {
                VERIFY_WITHIN_SECONDS * self.rounds as u64 / 5
            }
            // Each has runs with one client and with many, after a node or three have started.
            RowId::S1 | RowId::S2 => COME_UP_SECONDS + 2 * driven,
            RowId::S3 => COME_UP_SECONDS + Self::fill_within(self.sessions).as_secs(),
            RowId::L1 => {
                COME_UP_SECONDS
                    + Self::fill_within(self.sessions).as_secs()
                    + self.rounds as u64 * 2 * RESTART_SECONDS
            }
            // The largest size is filled three times at most, and all others together twice a round.
            RowId::Growth => {
                let smaller = Self::fill_within(self.sessions / 2).as_secs();
                3 * Self::fill_within(self.sessions).as_secs()
                    + self.rounds as u64 * (2 * smaller + GROWTH_ROUND_SECONDS)
            }
            RowId::F1 => COME_UP_SECONDS + 90,
            RowId::P7 => calm,
            RowId::P8 => self.rounds as u64 * 2 * RESTART_SECONDS,
            RowId::P9 => (self.rounds as u64 + 1) * 2 * (SNAPSHOT_SECONDS + calm),
            RowId::P10 => COME_UP_SECONDS + self.kills_within().as_secs() + LATE_SECONDS,
        });
        let mut seconds = rows.sum::<u64>() + CONTEXT_SECONDS;
        if single {
            seconds += COME_UP_SECONDS + Self::fill_within(self.sessions).as_secs();
        }
        if self.has(RowId::P7) || self.has(RowId::P8) || self.has(RowId::P9) {
            seconds += COME_UP_SECONDS + Self::fill_within(self.sessions).as_secs();
        }
        if trio {
            seconds += 2 * COME_UP_SECONDS;
        }
        Duration::from_secs(seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(arguments: &[&str]) -> BenchSizes {
        options(arguments).plan()
    }

    fn options(arguments: &[&str]) -> BenchOptions {
        let given = [
            "bench", "--dir", "/d", "--node", "/n", "--bare", "/b", "--verify", "/v",
        ]
        .iter()
        .chain(arguments);
        BenchOptions::try_parse_from(given).expect("right usage")
    }

    #[test]
    fn default_plan_measures_all_rows_at_full_size() {
        let plan = plan(&[]);
        assert_eq!(
            [&plan.rows[..], &[RowId::Growth]].concat(),
            RowId::value_variants()
        );
        assert_eq!(plan.growth, None);
        assert_eq!(
            (plan.rounds, plan.sessions, plan.kills, plan.quick),
            (5, 1_000_000, 30, false)
        );
    }

    #[test]
    fn rows_are_named_in_any_order_and_case() {
        assert_eq!(
            plan(&["--only", "p10,P3", "--only", "P3"]).rows,
            [RowId::P3, RowId::P10]
        );
        let wrong = BenchOptions::try_parse_from([
            "bench", "--dir", "/d", "--node", "/n", "--bare", "/b", "--verify", "/v", "--only",
            "P11",
        ]);
        assert!(wrong.is_err_and(|it| it.to_string().contains("P11")));
    }

    #[test]
    fn growth_is_chosen_by_flag_or_name() {
        let rows = |arguments: &[&str]| {
            let plan = plan(arguments);
            (plan.rows, plan.growth.expect("it is chosen").rows)
        };
        let all = GrowthPlan::ROWS.to_vec();
        assert_eq!(rows(&["--growth"]), (vec![RowId::Growth], all.clone()));
        assert_eq!(
            rows(&["--only", "growth,P3"]),
            (vec![RowId::P3, RowId::Growth], all)
        );
        assert_eq!(
            rows(&["--growth", "--only", "S2,P3"]),
            (vec![RowId::Growth], vec![RowId::P3, RowId::S2])
        );
    }

    #[test]
    fn options_that_need_growth_are_checked() {
        let check = |arguments: &[&str]| options(arguments).check();
        assert!(
            check(&["--growth", "--only", "P3,P1"]).is_err_and(|why| why.contains("measure P1"))
        );
        assert!(check(&["--picture", "a.svg"]).is_err_and(|why| why.contains("add --growth")));
        assert_eq!(
            check(&["--only", "P1,growth", "--picture", "a.svg"]),
            Ok(())
        );
    }

    #[test]
    fn quick_plan_is_smaller_and_shorter() {
        let (quick, whole) = (plan(&["--quick"]), plan(&[]));
        assert!(
            quick.sessions < whole.sessions
                && quick.run_seconds < whole.run_seconds
                && quick.kills < whole.kills
                && quick.writes < whole.writes
        );
        assert!(quick.bound() < whole.bound());
        assert_eq!(plan(&["--quick", "--sessions", "250000"]).sessions, 250_000);
    }

    #[test]
    fn named_node_program_replaces_the_built_one() {
        let given = [
            "bench", "--dir", "/d", "--node", "/n", "--bare", "/b", "--verify", "/v", "--node",
            "old",
        ];
        let node = BenchOptions::try_parse_from(given)
            .expect("right usage")
            .node;
        assert!(node.is_absolute() && node.ends_with("old"), "{node:?}");
    }

    #[test]
    fn time_limit_grows_with_the_work() {
        assert!(plan(&["--only", "P4"]).bound() < plan(&["--only", "P4,P6"]).bound());
        assert!(
            plan(&["--only", "P1", "--sessions", "1000"]).bound() < plan(&["--only", "P1"]).bound()
        );
        assert!(plan(&["--rounds", "9"]).bound() > plan(&[]).bound());
        let mut others = plan(&[]);
        others.rows.retain(|row| *row != RowId::L1);
        assert!(others.bound() < Duration::from_secs(8_400));
        assert!(plan(&["--only", "L1"]).bound() < Duration::from_secs(1_200));
    }
}
