//! Measures verification speed for cached JWTs, and for uncached JWTs compared with a bare
//! signature check.
//!
//! Each result is the median of several rounds. The compared variants alternate within a round, and
//! the ratio is calculated per round, so background load affects both equally. Prints a table, or
//! one object with `--json`.

#[path = "../tests/support/mod.rs"]
mod support;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, ParsedPublicKey, VerificationAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_verifier::core::Core;
use curfew_verifier::memory::Revocation;
use serde_json::{Value, json};
use std::hint::black_box;
use std::sync::{Arc, Barrier};
use support::signer::Signer;
use support::{claims, core, revocation};

const HELP: &str =
    "Usage: verify [--rounds N] [--millis N] [--revocations N] [--threads N,N] [--json]
  --rounds       how often each figure is taken; the median is told (5)
  --millis       how long one turn is, about, milliseconds (200)
  --revocations  how many are remembered in the second case (100000)
  --threads      with how many threads (1,2)
  --json         one JSON object";

struct Options {
    rounds: usize,
    millis: u64,
    revocations: u64,
    threads: Vec<usize>,
    json: bool,
}

fn main() {
    let options = match options(std::env::args().skip(1)) {
        Ok(Some(options)) => options,
        Ok(None) => return println!("{HELP}"),
        Err(word) => {
            eprintln!("verify: not understood: {word}\n{HELP}");
            std::process::exit(2);
        }
    };
    let mut rows = Vec::new();
    for threads in &options.threads {
        rows.extend(seen(&options, *threads));
        rows.extend(["ES256", "EdDSA"].map(|alg| new(&options, *threads, alg)));
    }
    rows.push(bytes(1_000_000));
    if options.json {
        println!("{}", json!({ "rows": rows }))
    } else {
        rows.iter().for_each(print)
    }
}

fn options(mut words: impl Iterator<Item = String>) -> Result<Option<Options>, String> {
    let mut options = Options {
        rounds: 5,
        millis: 200,
        revocations: 100_000,
        threads: vec![1, 2],
        json: false,
    };
    while let Some(word) = words.next() {
        let mut number = || {
            words
                .next()
                .and_then(|it| it.parse::<u64>().ok())
                .ok_or(word.clone())
        };
        match word.as_str() {
            "--rounds" => {
                options.rounds = usize::try_from(number()?.max(1)).map_err(|_| word.clone())?
            }
            "--millis" => options.millis = number()?,
            "--revocations" => options.revocations = number()?,
            "--threads" => {
                options.threads = numbers(&words.next().unwrap_or_default()).ok_or(word)?
            }
            "--json" => options.json = true,
            // Cargo passes this to every bench.
            "--bench" => {}
            "--help" => return Ok(None),
            _ => return Err(word),
        }
    }
    Ok(Some(options))
}

fn numbers(list: &str) -> Option<Vec<usize>> {
    list.split(',')
        .map(|it| it.parse().ok().filter(|it| *it > 0))
        .collect()
}

fn print(row: &Value) {
    let members = row.as_object().expect("a row is an object");
    let text: Vec<String> = members
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    println!("{}", text.join("  "));
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// Runs `work` on `threads` threads and returns the slowest thread's iterations per CPU second.
/// `work` receives the thread index and the iteration count.
fn rate(threads: usize, times: u64, work: impl Fn(usize, u64) + Sync) -> f64 {
    let start = Barrier::new(threads);
    let took_us: Vec<u64> = std::thread::scope(|scope| {
        let each = |thread| {
            let (start, work) = (&start, &work);
            scope.spawn(move || {
                start.wait();
                let began = cpu_us();
                work(thread, times);
                cpu_us() - began
            })
        };
        let running: Vec<_> = (0..threads).map(each).collect();
        running
            .into_iter()
            .map(|it| it.join().expect("the work does not panic"))
            .collect()
    });
    let slowest_us = took_us.into_iter().max().unwrap_or(1).max(1);
    times as f64 * 1e6 / slowest_us as f64
}

/// Returns this thread's CPU time, which, unlike wall time, excludes other load on the machine.
fn cpu_us() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec.unsigned_abs() * 1_000_000 + time.tv_nsec.unsigned_abs() / 1_000
}

/// Measures cached JWTs in three cases: with no revocations, with many, and with many plus a
/// revocation before each pass, which forces every JWT to be looked up again.
fn seen(options: &Options, threads: usize) -> Vec<Value> {
    const EACH: usize = 1_000;
    let signer = Signer::new("ES256", "k1");
    let jwts: Vec<String> = (0..(threads * EACH) as u64)
        .map(|n| signer.jwt(&claims(n)))
        .collect();
    let [empty, full] = [0, options.revocations].map(|count| {
        let core = core(&signer, 16_384);
        let revocations: Vec<Revocation> = (0..count).map(|n| revocation(1_000_000 + n)).collect();
        core.remember(&revocations, core.reading())
            .expect("there is room");
        assert!(
            jwts.iter().all(|jwt| core.verify(jwt).is_ok()),
            "all are good"
        );
        core
    });
    let work = |core: &Arc<Core>, news: bool| {
        let (core, jwts) = (core.clone(), &jwts);
        move |thread: usize, times: u64| {
            for _ in 0..times / EACH as u64 {
                if news {
                    core.remember(&[revocation(1_000_000)], core.reading())
                        .expect("it is known");
                }
                for jwt in &jwts[thread * EACH..(thread + 1) * EACH] {
                    black_box(core.verify(black_box(jwt))).expect("a JWT that is good");
                }
            }
        }
    };
    let times = (rate(1, 20_000, work(&empty, false)) * options.millis as f64 / 1e3) as u64;
    let turn = || {
        [(&empty, false), (&full, false), (&full, true)]
            .map(|(core, news)| rate(threads, times.max(EACH as u64), work(core, news)))
    };
    let turns: Vec<[f64; 3]> = (0..options.rounds).map(|_| turn()).collect();
    let row = |(at, case): (usize, &str)| {
        let rate = median(turns.iter().map(|it| it[at]).collect()).round();
        let ratio =
            (median(turns.iter().map(|it| it[at] / it[0]).collect()) * 1000.0).round() / 1000.0;
        let revocations = if at == 0 { 0 } else { options.revocations };
        json!({"case": case, "threads": threads, "revocations": revocations, "per_second_of_core": rate, "ratio_to_none": ratio})
    };
    ["seen", "seen", "seen, news each time"]
        .into_iter()
        .enumerate()
        .map(row)
        .collect()
}

/// Compares verifying uncached JWTs with a bare signature check, whose key and signature are
/// decoded in advance. The cache starts full, as in a long-running service.
fn new(options: &Options, threads: usize, alg: &str) -> Value {
    const SEEN_MAX: usize = 16_384;
    let (signer, times) = (Signer::new(alg, "k1"), (options.millis * 15).max(10));
    let (key, core) = (public_key(&signer), core(&signer, SEEN_MAX));
    for n in 0..2 * SEEN_MAX as u64 {
        core.verify(&signer.jwt(&claims(n)))
            .expect("a JWT that is good");
    }
    let turn = |round: usize| {
        let first = |thread: usize| 1_000_000 + (round * threads + thread) as u64 * times;
        let jwts: Vec<Vec<String>> = (0..threads)
            .map(|thread| {
                (0..times)
                    .map(|n| signer.jwt(&claims(first(thread) + n)))
                    .collect()
            })
            .collect();
        let cut: Vec<Vec<(&str, Vec<u8>)>> = jwts
            .iter()
            .map(|jwts| jwts.iter().map(|jwt| cut(jwt)).collect())
            .collect();
        let bare = rate(threads, times, |thread, _| {
            for (message, signature) in &cut[thread] {
                black_box(key.verify_sig(black_box(message.as_bytes()), signature))
                    .expect("a good signature");
            }
        });
        let whole = rate(threads, times, |thread, _| {
            for jwt in &jwts[thread] {
                black_box(core.verify(black_box(jwt))).expect("a JWT that is good");
            }
        });
        (bare, whole)
    };
    let turns: Vec<(f64, f64)> = (0..options.rounds).map(turn).collect();
    let ratio = (median(turns.iter().map(|it| it.1 / it.0).collect()) * 1000.0).round() / 1000.0;
    let [bare, whole] = [
        turns.iter().map(|it| it.0).collect(),
        turns.iter().map(|it| it.1).collect(),
    ]
    .map(|it| median(it).round());
    json!({"case": "new", "alg": alg, "threads": threads, "per_second_of_core": whole, "bare_per_second_of_core": bare, "ratio_to_bare": ratio})
}

fn cut(jwt: &str) -> (&str, Vec<u8>) {
    let (message, signature) = jwt.rsplit_once('.').expect("a JWT has parts");
    (
        message,
        URL_SAFE_NO_PAD.decode(signature).expect("a signature"),
    )
}

fn public_key(signer: &Signer) -> ParsedPublicKey {
    let bytes = |name: &str| {
        URL_SAFE_NO_PAD
            .decode(signer.jwk[name].as_str().unwrap_or_default())
            .expect("a coordinate")
    };
    let (alg, key): (&'static dyn VerificationAlgorithm, Vec<u8>) = match signer.alg() {
        "ES256" => (
            &ECDSA_P256_SHA256_FIXED,
            [vec![4], bytes("x"), bytes("y")].concat(),
        ),
        _ => (&ED25519, bytes("x")),
    };
    ParsedPublicKey::new(alg, key).expect("a key")
}

/// Measures the resident memory used per stored revocation.
fn bytes(count: u64) -> Value {
    let core = core(&Signer::new("ES256", "k1"), 0);
    let before = resident_bytes();
    for n in 0..count {
        core.remember(&[revocation(n)], core.reading())
            .expect("there is room");
    }
    let each = resident_bytes().saturating_sub(before) as f64 / count as f64;
    json!({"case": "memory", "revocations": count, "resident_bytes_each": (each * 10.0).round() / 10.0})
}

/// Returns the resident set size, or 0 if `/proc` is unavailable.
fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok())
        .map_or(0, |pages| pages * 4096)
}
