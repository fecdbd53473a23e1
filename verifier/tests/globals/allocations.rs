//! Measures allocations: a cached JWT causes none, and a stored revocation takes at most 64 bytes.

use crate::support::signer::Signer;
use crate::support::{claims, core, revocation, session};
use allocation_counter::{AllocationInfo, measure};
use curfew_verifier::SessionId;
use curfew_verifier::clock::{Clock as _, Reading, SystemClock};
use curfew_verifier::feed::Tracker;
use curfew_verifier::memory::{Memory, Revocation, Scope};
use serde_json::{Value, json};
use std::hint::black_box;

#[test]
fn cached_jwt_allocates_nothing() {
    let signer = Signer::new("ES256", "k1");
    let core = core(&signer, 1_024);
    let jwt = signer.jwt(&claims(1));
    for revoked_count in [0, 1_000] {
        let revocations: Vec<Revocation> = (2..2 + revoked_count).map(revocation).collect();
        core.remember(&revocations, core.reading()).unwrap();
        let user = Revocation {
            scope: Scope::User {
                user_id: "somebody".to_owned(),
                rev_below: 7,
                except: None,
            },
            ..revocation(0)
        };
        core.remember(
            &[
                user,
                Revocation {
                    scope: Scope::Key {
                        kid: "k0".to_owned(),
                    },
                    ..revocation(0)
                },
            ],
            core.reading(),
        )
        .unwrap();
        // Warm up: the first call checks the signature, and the second may allocate thread-local
        // state.
        for _ in 0..2 {
            core.verify(&jwt).unwrap();
        }
        let allocated = measure(|| {
            for _ in 0..1_000 {
                black_box(core.verify(black_box(&jwt)).unwrap());
            }
        });
        assert_eq!(
            (allocated.count_total, allocated.bytes_total),
            (0, 0),
            "{revoked_count} revoked"
        );
    }
}

/// The counts cover a range of load factors. The worst case is a table that has just grown and is
/// 7/16 full.
#[test]
fn stored_session_takes_at_most_64_bytes() {
    let mut worst: f64 = 0.0;
    for count in [
        7_200, 10_000, 14_400, 20_000, 28_000, 40_000, 57_000, 100_000, 114_000, 130_000, 200_000,
        229_000,
    ] {
        let bytes_each = bytes_per_revocation(count, |n| Scope::Session(session(n)));
        println!("{count:>8} sessions: {bytes_each:.1} bytes each");
        worst = worst.max(bytes_each);
    }
    assert!(worst <= 64.0, "{worst}");
}

#[test]
fn stored_user_takes_at_most_64_bytes() {
    for count in [
        7_200, 10_000, 14_400, 20_000, 28_000, 40_000, 57_000, 100_000, 130_000,
    ] {
        let user = |n| Scope::User {
            user_id: format!("user-{n}"),
            rev_below: n + 1,
            except: None,
        };
        let bytes_each = bytes_per_revocation(count, user);
        println!("{count:>8} users: {bytes_each:.1} bytes each");
        assert!(bytes_each <= 64.0, "{bytes_each}");
    }
    let same_user_bytes = bytes_per_revocation(10_000, |n| Scope::User {
        user_id: "one".to_owned(),
        rev_below: n + 1,
        except: Some(SessionId([n as u8; 16])),
    });
    assert!(
        same_user_bytes <= 1.0,
        "repeated logouts of one user must share an entry: {same_user_bytes}"
    );
    let global_bytes = bytes_per_revocation(10_000, |n| Scope::All { rev_below: n + 1 });
    assert!(global_bytes <= 1.0, "{global_bytes}");
}

#[test]
fn sweep_frees_memory() {
    let memory = Memory::default();
    let at = |seconds: u64| Reading {
        boot_us: seconds * 1_000_000,
        wall_ms: 0,
        jumps: 0,
    };
    let mut during_sweep = AllocationInfo::default();
    let total = measure(|| {
        for n in 0..100_000 {
            // Nine out of ten revocations expire early.
            let keep_ms = if n % 10 == 0 { 1_000_000 } else { 10_000 };
            memory
                .remember(
                    &Revocation {
                        keep_ms,
                        ..revocation(n)
                    },
                    at(0),
                )
                .unwrap();
        }
        during_sweep = measure(|| memory.sweep(at(20), 0));
    });
    assert_eq!(memory.len(), 10_000);
    let remaining = total.bytes_current + during_sweep.bytes_current;
    assert!(
        remaining <= 64 * 10_000,
        "{remaining} bytes are left of {} that were needed",
        total.bytes_max
    );
}

/// Later releases may add fields to any message.
#[test]
fn unknown_fields_are_skipped_without_allocating() {
    let mut tracker = Tracker::new(core(&Signer::new("ES256", "k1"), 16));
    let now = jiff::Timestamp::from_millisecond(i64::try_from(SystemClock.wall_ms()).unwrap())
        .unwrap()
        .to_string();
    let mut message = json!({
        "index": 7, "fresh": true, "staleness_ms": 10, "max_staleness_ms": 2_000, "boot": "boot", "t_ms": 1_000, "now": now,
        "subscriber": "1-abc", "cluster": "7f3ac210", "heartbeat_ms": 250, "position": "7f3ac210.7", "revocations": [], "next_cursor": null,
    });
    let unknown: Vec<Value> = (0..50_000).map(|n| json!([n, {}])).collect();
    message["unknown"] = Value::from(unknown);
    let mut allocation_ratio = |name: &str, parse: &mut dyn FnMut(&mut Tracker, &str) -> bool| {
        tracker.asked(name);
        message["nonce"] = Value::from(name);
        let text = message.to_string();
        let allocated = measure(|| assert!(parse(&mut tracker, &text), "{name}"));
        println!(
            "{name}: {} bytes for a message of {} bytes",
            allocated.bytes_max,
            text.len()
        );
        (allocated.bytes_max as f64) / (text.len() as f64)
    };
    assert!(
        allocation_ratio("list", &mut |tracker, text| tracker
            .list(text.as_bytes())
            .is_ok())
            < 0.1
    );
    // The stream parser buffers each event, doubling the buffer as needed.
    let hello = |tracker: &mut Tracker, text: &str| {
        tracker.opened();
        tracker
            .stream(format!("id: 7f3ac210.7\nevent: hello\ndata: {text}\n\n").as_bytes())
            .is_ok()
    };
    assert!(allocation_ratio("hello", &mut { hello }) < 8.0);
}

/// Returns the average memory use of `count` revocations.
fn bytes_per_revocation(count: u64, scope: impl Fn(u64) -> Scope) -> f64 {
    let memory = Memory::default();
    let now = Reading {
        boot_us: 0,
        wall_ms: 0,
        jumps: 0,
    };
    let allocations = measure(|| {
        for n in 0..count {
            memory
                .remember(
                    &Revocation {
                        scope: scope(n),
                        reason: None,
                        keep_ms: 317_000,
                    },
                    now,
                )
                .expect("memory is not full");
        }
    });
    allocations.bytes_current as f64 / count as f64
}
