//! P5: the time from the acknowledgement of a revocation until the last of many verifiers refuses
//! the session. `curfew bench revocation` measures it.

use super::trio::STARTS;
use super::{BenchContext, RowResults, caught, ms, question};
use crate::bench::NoFigure;
use crate::bench::figure::RowTarget;
use crate::bench::options::RowId;
use crate::bench::ours::{self, STARTERS};
use crate::bench::process::calm;
use crate::bench::progress::grouped;
use crate::bench::report::{RowQuestion, TableLine, Unit};
use crate::bench::revocations::{self, Lapses, RevocationRun, RunSizes};
use crate::bench::sockets;
use crate::bench::swarm::{Protocol, Swarm};
use crate::bench::wrk::{UNIQUE, Wrk};
use crate::cluster::TestCluster;
use std::sync::atomic::{AtomicBool, Ordering};

const IDLE: RowQuestion = question(
    RowId::P5,
    "revocation acknowledged to refused at the last of 1,000 verifiers, three nodes, idle: p99",
    Unit::Milliseconds,
    Some("as many bare sockets"),
    RowTarget::RatioAtMost(1.5),
);
const LOADED: RowQuestion = question(
    RowId::P5,
    "the same, under half of the sustainable write load: p99",
    Unit::Milliseconds,
    Some("bare sockets, idle"),
    RowTarget::RatioAtMost(3.0),
);
const BOTH_LOADED: RowQuestion = question(
    RowId::P5,
    "the same runs, beside bare sockets under that load",
    Unit::Milliseconds,
    Some("bare sockets, loaded"),
    RowTarget::None,
);
const STALLED: RowQuestion = question(
    RowId::P5,
    "of 2,000 subscribers one does not read, p99 of the others",
    Unit::Milliseconds,
    Some("none stalled"),
    RowTarget::RatioAtMost(1.1),
);

const NODES: u64 = 3;
const VERIFIERS: u64 = 1_000;
const MANY: u64 = 2_000;
const WARM_UP_SECONDS: u64 = 2;
/// A run that got less of its load than this does not meet the target.
const LOAD_PERCENT_MIN: u64 = 90;

pub(super) fn measure(bench: &BenchContext, told: &mut RowResults) {
    let cluster = caught(|| Ok(bench.site.formed(NODES)));
    bench.row(&[IDLE], told, &cluster, |cluster| idle(bench, cluster));
    bench.row(&[STALLED], told, &cluster, |cluster| {
        stalled(bench, cluster)
    });
    if let Ok(cluster) = cluster {
        ours::discard(cluster);
    }
    let of_p3 = told
        .lines
        .iter()
        .find(|it| it.question().what == STARTS.what);
    let most = of_p3
        .and_then(TableLine::our_median)
        .map_or_else(|| caught(|| most_starts(bench)), Ok);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "starts a second"
    )]
    let load = most.map(|most| most as u64 / 2);
    bench.row(&[LOADED, BOTH_LOADED], told, &load, |load| {
        loaded(bench, *load)
    });
    let seconds = bench.plan.everywhere_seconds;
    told.notes.push(format!(
        "P5: `curfew bench revocation`, runs of {seconds} s (2,000 subscribers: {} s) at {} revocations a second, sent to the leader; the \
         verifiers are those of the library, in one process on the same machine. With fewer than 100 revocations, the p99 of a run is \
         its slowest one. A lost stream or a stale verifier in any round makes a line short.",
        seconds.div_ceil(2),
        revocations::PER_SECOND
    ));
    told.notes.push(sockets::in_words());
    if let Ok(load) = load {
        told.notes.push(format!(
            "P5 under load: {} starts a second, half of what P3 reaches, from {STARTERS} connections to the leader of a new cluster in each \
             round. The target compares with bare sockets without any load, measured in the same round; the line without a target has \
             the bare sockets under the same load. Less than {LOAD_PERCENT_MIN} % of the load in any round makes the line short.",
            grouped(load)
        ));
    }
}

/// Measures an idle cluster. The peer is bare sockets.
fn idle(bench: &BenchContext, cluster: &TestCluster) -> Result<Vec<TableLine>, NoFigure> {
    let sizes = |round| sizes(VERIFIERS, round, bench.plan.everywhere_seconds);
    let (ours, sockets) = bench.alternate(
        RowId::P5,
        &ours::pids(cluster),
        RevocationRun::to_string,
        |round| revocations::run(&bench.site, cluster, sizes(round)),
        |round| bare_sockets(NODES, sizes(round)),
    )?;
    Ok(vec![compared(IDLE, &ours, &sockets)])
}

fn stalled(bench: &BenchContext, cluster: &TestCluster) -> Result<Vec<TableLine>, NoFigure> {
    let run = |round, stalled| {
        let seconds = bench.plan.everywhere_seconds.div_ceil(2);
        let sizes = RunSizes {
            stalled,
            ..sizes(MANY - stalled, round, seconds)
        };
        revocations::run(&bench.site, cluster, sizes)
    };
    let (with, without) = bench.alternate(
        RowId::P5,
        &ours::pids(cluster),
        RevocationRun::to_string,
        |round| run(round, 1),
        |round| run(round, 0),
    )?;
    // Lapses without the stalled subscriber would make the ratio look better than it is.
    let lapses = Lapses::from_runs(&[&with[..], &without].concat());
    let line = TableLine::measured(STALLED, p99s(&with), p99s(&without));
    Ok(vec![line.with_lapses(lapses)])
}

/// Each round has a new cluster, because the load leaves many sessions behind. Only the load needs
/// a warm-up, and gets it while the verifiers connect.
fn loaded(bench: &BenchContext, load: u64) -> Result<Vec<TableLine>, NoFigure> {
    let sizes = sizes(VERIFIERS, 1, bench.plan.everywhere_seconds);
    let (mut ours, mut bare_idle, mut bare_loaded) = (Vec::new(), Vec::new(), Vec::new());
    let mut reached_min = load;
    for round in 1..=bench.plan.rounds {
        let cluster = bench.site.formed(NODES);
        calm(&ours::pids(&cluster));
        let idle = bare_sockets(NODES, sizes)?;
        let (run, reached) = under_load(&cluster, load, || {
            revocations::run(&bench.site, &cluster, sizes)
        })?;
        let (loaded, _) = under_load(&cluster, load, || bare_sockets(NODES, sizes))?;
        ours::discard(cluster);
        bench.progress.say(&format!(
            "P5 round {round} of {}, {} starts a second: ours {run}, bare sockets idle {idle}, loaded {loaded}",
            bench.plan.rounds,
            grouped(reached)
        ));
        reached_min = reached_min.min(reached);
        ours.push(run);
        bare_idle.push(idle);
        bare_loaded.push(loaded);
    }
    let mut line = compared(LOADED, &ours, &bare_idle);
    if reached_min * 100 < load * LOAD_PERCENT_MIN {
        let (reached, load) = (grouped(reached_min), grouped(load));
        line = line.short_because(format!("load of {reached}/s, not {load}/s"));
    }
    let both = TableLine::measured(BOTH_LOADED, p99s(&ours), p99s(&bare_loaded));
    Ok(vec![line, both])
}

/// Calls `measure` while sessions start at the leader. Also returns how many started in a second.
fn under_load<T>(
    cluster: &TestCluster,
    per_second: u64,
    measure: impl FnOnce() -> Result<T, NoFigure>,
) -> Result<(T, u64), NoFigure> {
    let (to, key) = (ours::leader(cluster), cluster.root_key());
    let mut swarm = Swarm::open(to, STARTERS, Protocol::Http)?;
    let (stop, run) = (AtomicBool::new(false), crate::clock::now_us());
    let request = |nth| ours::start(to, key, &format!("p5-{run:x}-{nth}"));
    std::thread::scope(|scope| {
        let load = scope.spawn(|| swarm.pace(per_second, &stop, request));
        let measured = caught(measure);
        stop.store(true, Ordering::Relaxed);
        let load = load.join().expect("the load does not panic");
        let load = load.map_err(|why| NoFigure::because(format!("the load: {why}")))?;
        Ok((measured?, load.per_second()))
    })
}

/// As many sockets as the run has verifiers, and as many messages as it has revocations.
pub(super) fn bare_sockets(nodes: u64, sizes: RunSizes) -> Result<RevocationRun, NoFigure> {
    let count = |of: u64| usize::try_from(of).expect("a small number");
    let messages = count(sizes.seconds * revocations::PER_SECOND);
    Ok(RevocationRun {
        p99_ms: ms(sockets::p99_us(
            count(sizes.verifiers),
            count(nodes),
            messages,
        )?),
        lapses: Lapses::default(),
    })
}

/// Round 0 is the warm-up, and is short.
fn sizes(verifiers: u64, round: usize, seconds: u64) -> RunSizes {
    RunSizes {
        verifiers,
        stalled: 0,
        seconds: if round == 0 { WARM_UP_SECONDS } else { seconds },
    }
}

fn compared(question: RowQuestion, ours: &[RevocationRun], peer: &[RevocationRun]) -> TableLine {
    TableLine::measured(question, p99s(ours), p99s(peer)).with_lapses(Lapses::from_runs(ours))
}

pub(super) fn p99s(runs: &[RevocationRun]) -> Vec<f64> {
    runs.iter().map(|it| it.p99_ms).collect()
}

/// One run like those of P3, for a plan without that row. Returns the starts per second.
fn most_starts(bench: &BenchContext) -> Result<f64, NoFigure> {
    let wrk = Wrk::installed(&bench.site.folder)?;
    let cluster = bench.site.formed(NODES);
    let to = ours::leader(&cluster);
    let start = ours::start(to, cluster.root_key(), &format!("p5-{UNIQUE}"));
    let outcome = wrk.drive(bench.drive(1, STARTERS), to, &wrk.fresh("p5", &start)?)?;
    ours::discard(cluster);
    Ok(outcome.per_second())
}
