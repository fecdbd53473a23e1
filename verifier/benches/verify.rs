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
    let options = match parse_options(std::env::args().skip(1)) {
        Ok(Some(options)) => options,
        Ok(None) => return println!("{HELP}"),
        Err(arg) => {
            eprintln!("verify: not understood: {arg}\n{HELP}");
            std::process::exit(2);
        }
    };
    let mut rows = Vec::new();
    for threads in &options.threads {
        rows.extend(bench_cached(&options, *threads));
        rows.extend(["ES256", "EdDSA"].map(|alg| bench_uncached(&options, *threads, alg)));
    }
    rows.push(bench_memory(1_000_000));
    if options.json {
        println!("{}", json!({ "rows": rows }))
    } else {
        rows.iter().for_each(print_row)
    }
}

fn parse_options(mut args: impl Iterator<Item = String>) -> Result<Option<Options>, String> {
    let mut options = Options {
        rounds: 5,
        millis: 200,
        revocations: 100_000,
        threads: vec![1, 2],
        json: false,
    };
    while let Some(arg) = args.next() {
        let mut next_number = || {
            args.next()
                .and_then(|value| value.parse::<u64>().ok())
                .ok_or(arg.clone())
        };
        match arg.as_str() {
            "--rounds" => {
                options.rounds = usize::try_from(next_number()?.max(1)).map_err(|_| arg.clone())?
            }
            "--millis" => options.millis = next_number()?,
            "--revocations" => options.revocations = next_number()?,
            "--threads" => {
                options.threads =
                    parse_thread_counts(&args.next().unwrap_or_default()).ok_or(arg)?
            }
            "--json" => options.json = true,
            // Cargo passes this to every bench.
            "--bench" => {}
            "--help" => return Ok(None),
            _ => return Err(arg),
        }
    }
    Ok(Some(options))
}

fn parse_thread_counts(list: &str) -> Option<Vec<usize>> {
    list.split(',')
        .map(|item| item.parse().ok().filter(|count| *count > 0))
        .collect()
}

fn print_row(row: &Value) {
    let fields = row.as_object().expect("a row is an object");
    let pairs: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    println!("{}", pairs.join("  "));
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

/// Runs `work` on `threads` threads and returns the slowest thread's iterations per CPU second.
/// `work` receives the thread index and the iteration count.
fn measure_rate(threads: usize, iterations: u64, work: impl Fn(usize, u64) + Sync) -> f64 {
    let start = Barrier::new(threads);
    let elapsed_us: Vec<u64> = std::thread::scope(|scope| {
        let spawn_worker = |thread| {
            let start = &start;
            let work = &work;
            scope.spawn(move || {
                start.wait();
                let start_us = thread_cpu_time_us();
                work(thread, iterations);
                thread_cpu_time_us() - start_us
            })
        };
        let handles: Vec<_> = (0..threads).map(spawn_worker).collect();
        handles
            .into_iter()
            .map(|handle| handle.join().expect("worker panicked"))
            .collect()
    });
    let slowest_us = elapsed_us.into_iter().max().unwrap_or(1).max(1);
    iterations as f64 * 1e6 / slowest_us as f64
}

/// Returns this thread's CPU time, which, unlike wall time, excludes other load on the machine.
fn thread_cpu_time_us() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec.unsigned_abs() * 1_000_000 + time.tv_nsec.unsigned_abs() / 1_000
}

/// Measures cached JWTs in three cases: with no revocations, with many, and with many plus a
/// revocation before each pass, which forces every JWT to be looked up again.
fn bench_cached(options: &Options, threads: usize) -> Vec<Value> {
    const JWTS_PER_THREAD: usize = 1_000;
    let signer = Signer::new("ES256", "k1");
    let jwts: Vec<String> = (0..(threads * JWTS_PER_THREAD) as u64)
        .map(|n| signer.jwt(&claims(n)))
        .collect();
    let [empty, full] = [0, options.revocations].map(|count| {
        let core = core(&signer, 16_384);
        let revocations: Vec<Revocation> = (0..count).map(|n| revocation(1_000_000 + n)).collect();
        core.remember(&revocations, core.reading())
            .expect("revocation memory is full");
        assert!(
            jwts.iter().all(|jwt| core.verify(jwt).is_ok()),
            "all JWTs should be valid"
        );
        core
    });
    let work = |core: &Arc<Core>, revoke_each_pass: bool| {
        let core = core.clone();
        let jwts = &jwts;
        move |thread: usize, iterations: u64| {
            for _ in 0..iterations / JWTS_PER_THREAD as u64 {
                if revoke_each_pass {
                    core.remember(&[revocation(1_000_000)], core.reading())
                        .expect("revocation memory is full");
                }
                for jwt in &jwts[thread * JWTS_PER_THREAD..(thread + 1) * JWTS_PER_THREAD] {
                    black_box(core.verify(black_box(jwt))).expect("valid JWT");
                }
            }
        }
    };
    let iterations =
        (measure_rate(1, 20_000, work(&empty, false)) * options.millis as f64 / 1e3) as u64;
    let run_round = || {
        [(&empty, false), (&full, false), (&full, true)].map(|(core, revoke_each_pass)| {
            measure_rate(
                threads,
                iterations.max(JWTS_PER_THREAD as u64),
                work(core, revoke_each_pass),
            )
        })
    };
    let rounds: Vec<[f64; 3]> = (0..options.rounds).map(|_| run_round()).collect();
    let row = |(index, case): (usize, &str)| {
        let rate = median(rounds.iter().map(|round| round[index]).collect()).round();
        let ratio = (median(rounds.iter().map(|round| round[index] / round[0]).collect()) * 1000.0)
            .round()
            / 1000.0;
        let revocations = if index == 0 { 0 } else { options.revocations };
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
fn bench_uncached(options: &Options, threads: usize, alg: &str) -> Value {
    const CACHE_CAPACITY: usize = 16_384;
    let signer = Signer::new(alg, "k1");
    let iterations = (options.millis * 15).max(10);
    let key = public_key(&signer);
    let core = core(&signer, CACHE_CAPACITY);
    for n in 0..2 * CACHE_CAPACITY as u64 {
        core.verify(&signer.jwt(&claims(n))).expect("valid JWT");
    }
    let run_round = |round: usize| {
        let first_id = |thread: usize| 1_000_000 + (round * threads + thread) as u64 * iterations;
        let jwts: Vec<Vec<String>> = (0..threads)
            .map(|thread| {
                (0..iterations)
                    .map(|n| signer.jwt(&claims(first_id(thread) + n)))
                    .collect()
            })
            .collect();
        let signed_messages: Vec<Vec<(&str, Vec<u8>)>> = jwts
            .iter()
            .map(|jwts| jwts.iter().map(|jwt| split_signature(jwt)).collect())
            .collect();
        let signature_rate = measure_rate(threads, iterations, |thread, _| {
            for (message, signature) in &signed_messages[thread] {
                black_box(key.verify_sig(black_box(message.as_bytes()), signature))
                    .expect("valid signature");
            }
        });
        let verify_rate = measure_rate(threads, iterations, |thread, _| {
            for jwt in &jwts[thread] {
                black_box(core.verify(black_box(jwt))).expect("valid JWT");
            }
        });
        (signature_rate, verify_rate)
    };
    let rounds: Vec<(f64, f64)> = (0..options.rounds).map(run_round).collect();
    let ratio =
        (median(rounds.iter().map(|round| round.1 / round.0).collect()) * 1000.0).round() / 1000.0;
    let [signature_rate, verify_rate] = [
        rounds.iter().map(|round| round.0).collect(),
        rounds.iter().map(|round| round.1).collect(),
    ]
    .map(|rates| median(rates).round());
    json!({"case": "new", "alg": alg, "threads": threads, "per_second_of_core": verify_rate, "bare_per_second_of_core": signature_rate, "ratio_to_bare": ratio})
}

fn split_signature(jwt: &str) -> (&str, Vec<u8>) {
    let (message, signature) = jwt.rsplit_once('.').expect("JWT has a signature");
    (
        message,
        URL_SAFE_NO_PAD.decode(signature).expect("valid base64url"),
    )
}

fn public_key(signer: &Signer) -> ParsedPublicKey {
    let coordinate = |name: &str| {
        URL_SAFE_NO_PAD
            .decode(signer.jwk[name].as_str().unwrap_or_default())
            .expect("valid base64url")
    };
    let (alg, key): (&'static dyn VerificationAlgorithm, Vec<u8>) = match signer.alg() {
        "ES256" => (
            &ECDSA_P256_SHA256_FIXED,
            [vec![4], coordinate("x"), coordinate("y")].concat(),
        ),
        _ => (&ED25519, coordinate("x")),
    };
    ParsedPublicKey::new(alg, key).expect("valid public key")
}

/// Measures the resident memory used per stored revocation.
fn bench_memory(count: u64) -> Value {
    let core = core(&Signer::new("ES256", "k1"), 0);
    let before = resident_bytes();
    for n in 0..count {
        core.remember(&[revocation(n)], core.reading())
            .expect("revocation memory is full");
    }
    let bytes_per_revocation = resident_bytes().saturating_sub(before) as f64 / count as f64;
    json!({"case": "memory", "revocations": count, "resident_bytes_each": (bytes_per_revocation * 10.0).round() / 10.0})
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
