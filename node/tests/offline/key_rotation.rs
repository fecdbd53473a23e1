//! Tests guarantee G6 by simulating months of key rotations, both manual and scheduled, with late
//! and duplicate leaders. A verifier that only fetches the JWKS once a day must never reject a
//! valid JWT, and every JWT must stay exchangeable for its full exchange window.

use curfew_model::command::{
    Command, Init, Outcome, Rejection, Request, RetireSigningKeys, RotateSigningKey,
};
use curfew_model::domain::{
    Alg, ClusterId, CommandId, Keyring, Policy, SecretHash, SigningKeyRecord, SigningKeyState,
    Timestamp, WrappedSigningKey,
};
use curfew_state::State;
use proptest::prelude::*;
use std::sync::Arc;

const SECOND: u64 = 1_000;
const HOUR: u64 = 3_600 * SECOND;
const DAY: u64 = 24 * HOUR;

/// The JWKS response's `max-age`.
const JWKS_CACHE_TTL_MS: u64 = 300 * SECOND;
/// `docs/run/secrets.md` requires a daily key fetch. Cache age and node staleness count toward that
/// day.
const FETCH_INTERVAL_MS: u64 = DAY - JWKS_CACHE_TTL_MS - 2 * SECOND;

fn key(kid: String, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid,
        alg: Alg::Es256,
        state,
        created_at: Timestamp(0),
        signs_from: None,
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 0,
        public: vec![4; 65],
        wrapped: WrappedSigningKey {
            secret_id: [5; 8],
            nonce: [6; 12],
            ciphertext: vec![7; 9],
        },
    }
}

#[derive(Clone, Copy, Debug)]
enum RotationStep {
    /// The leader runs its periodic key maintenance.
    Maintenance,
    /// Two nodes both believe they are the leader and run maintenance on the same state.
    ConcurrentMaintenance,
    /// An operator requests a rotation without `force`.
    Manual,
}

fn rotation_steps() -> impl Strategy<Value = Vec<(u64, RotationStep)>> {
    let gaps =
        prop_oneof![4 => 1..5 * SECOND, 4 => SECOND..HOUR, 6 => HOUR..DAY, 1 => DAY..4 * DAY];
    let step = prop_oneof![6 => Just(RotationStep::Maintenance), 2 => Just(RotationStep::ConcurrentMaintenance), 2 => Just(RotationStep::Manual)];
    prop::collection::vec((gaps, step), 100..400)
}

struct SimulatedCluster {
    state: State,
    now: Timestamp,
    /// Each version of the keyring and the time it took effect.
    history: Vec<(Timestamp, Arc<Keyring>)>,
    rotations: u64,
}

impl SimulatedCluster {
    fn new(policy: Policy) -> Self {
        let keyring = Keyring {
            generation: 1,
            keys: vec![
                key("k0".into(), SigningKeyState::Signing),
                key("k1".into(), SigningKeyState::Next),
            ],
        };
        let mut cluster = Self {
            state: State::default(),
            now: Timestamp(1_767_261_600_000),
            history: Vec::new(),
            rotations: 0,
        };
        let init = Init {
            cluster_id: ClusterId(1),
            issuer: "i".into(),
            default_audience: "a".into(),
            format_level: 1,
            policy,
            keyring,
            root_key: SecretHash([0; 32]),
        };
        assert_eq!(cluster.apply(Command::Init(init)), Outcome::Done);
        cluster
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let index = self.state.last_applied() + 1;
        let request = Request {
            id: CommandId(u128::from(index).to_be_bytes()),
            created_at: self.now,
            command,
            idempotency: None,
            sequence_id: None,
        };
        let outcome = self.state.apply(index, self.now, request).outcome;
        let keyring = self.state.keyring();
        if self
            .history
            .last()
            .is_none_or(|(_, last)| last.generation != keyring.generation)
        {
            self.history.push((self.now, keyring.clone()));
        }
        outcome
    }

    fn rotate_command(&self, name: &str) -> Command {
        let next = key(
            format!("k-{}-{name}", self.state.last_applied()),
            SigningKeyState::Next,
        );
        Command::RotateSigningKey(RotateSigningKey {
            generation: self.state.keyring().generation,
            force: false,
            next,
        })
    }

    fn run_step(&mut self, step: RotationStep) {
        let generation = self.state.keyring().generation;
        match step {
            RotationStep::Maintenance | RotationStep::ConcurrentMaintenance
                if self.state.is_retirement_due(self.now) =>
            {
                assert_eq!(
                    self.apply(Command::RetireSigningKeys(RetireSigningKeys { generation })),
                    Outcome::Done
                );
            }
            RotationStep::Maintenance if self.state.is_rotation_due(self.now) => {
                assert_eq!(self.apply(self.rotate_command("keeper")), Outcome::Done);
                self.rotations += 1;
            }
            RotationStep::ConcurrentMaintenance if self.state.is_rotation_due(self.now) => {
                let first = self.rotate_command("one");
                let second = self.rotate_command("other");
                assert_eq!(self.apply(first), Outcome::Done);
                self.now = self.now.plus_ms(3 * SECOND);
                assert_eq!(
                    self.apply(second),
                    Outcome::Rejected(Rejection::KeyringChanged(generation + 1))
                );
                self.rotations += 1;
            }
            RotationStep::Manual => match self.apply(self.rotate_command("operator")) {
                Outcome::Done => self.rotations += 1,
                Outcome::Rejected(Rejection::NextKeyTooYoung(ready_at)) => {
                    assert!(self.now < ready_at)
                }
                other => panic!("{other:?}"),
            },
            _ => {}
        }
    }

    /// Returns the keyring in effect at `at`, or `None` if the cluster had not formed yet.
    fn keyring_at(&self, at: u64) -> Option<&Keyring> {
        self.history
            .iter()
            .rev()
            .find(|(since, _)| since.0 <= at)
            .map(|(_, keyring)| &**keyring)
    }
}

/// A verifier that fetches keys daily, starting at `phase_ms`. Each response is `lag_ms` old.
#[derive(Clone, Copy, Debug)]
struct PollingVerifier {
    phase_ms: u64,
    lag_ms: u64,
}

impl PollingVerifier {
    /// Returns whether the verifier has the key at `at`. Always true before its first fetch.
    fn has_key(&self, cluster: &SimulatedCluster, start: u64, kid: &str, at: u64) -> bool {
        let first_fetch = start + self.phase_ms;
        let Some(elapsed) = at.checked_sub(first_fetch) else {
            return true;
        };
        let last_fetch = first_fetch + elapsed / FETCH_INTERVAL_MS * FETCH_INTERVAL_MS;
        cluster
            .keyring_at(last_fetch - self.lag_ms)
            .is_none_or(|keyring| keyring.published().any(|key| key.kid == kid))
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn daily_key_fetch_never_rejects_valid_jwts(
        steps in rotation_steps(),
        rotation_hours in 12u64..24 * 40,
        jwt_ttl_seconds in prop_oneof![Just(300u64), 10u64..3_600],
        verifiers in prop::collection::vec((0..DAY, 0..=JWKS_CACHE_TTL_MS + 2 * SECOND), 1..6),
        instants in prop::collection::vec((any::<prop::sample::Index>(), 0..3 * HOUR, 0..=2 * SECOND), 60),
    ) {
        let policy = Policy { jwt_ttl_seconds, key_rotation_ms: rotation_hours * HOUR, ..Policy::default() };
        let exchange_ms = policy.exchange_window_ms(None).expect("bounded by default");
        let leeway_ms = policy.leeway_seconds * SECOND;
        let mut cluster = SimulatedCluster::new(policy);
        let start = cluster.now.0;
        for (gap, step) in steps {
            cluster.now = cluster.now.plus_ms(gap);
            cluster.run_step(step);
        }
        let verifiers: Vec<PollingVerifier> = verifiers.into_iter().map(|(phase_ms, lag_ms)| PollingVerifier { phase_ms: phase_ms + JWKS_CACHE_TTL_MS + 2 * SECOND, lag_ms }).collect();
        // Mint JWTs at each keyring change, just after it, and at random later times.
        let changes: Vec<u64> = cluster.history.iter().map(|(at, _)| at.0).collect();
        let edges = changes.iter().flat_map(|at| [(*at, 0), (*at + 1_999, 1_999), (*at + 1_999, 2_000)]);
        let random_times = instants.iter().map(|(pick, after, lag)| (pick.get(&changes) + after, *lag));
        for (minted_at, lag) in edges.chain(random_times).filter(|(at, _)| *at < cluster.now.0) {
            let Some(kid) = cluster.keyring_at(minted_at - lag).and_then(Keyring::signing).map(|key| key.kid.clone()) else { continue };
            let expires = minted_at + jwt_ttl_seconds * SECOND;
            for presented_at in [minted_at, (minted_at + expires) / 2, expires + leeway_ms - 1] {
                for verifier in &verifiers {
                    prop_assert!(verifier.has_key(&cluster, start, &kid, presented_at), "{kid}, minted at {minted_at}, presented at {presented_at}: {verifier:?}");
                }
                let current_keyring = cluster.keyring_at(presented_at).expect("the cluster has formed");
                prop_assert!(current_keyring.published().any(|key| key.kid == kid), "{kid} was removed from the JWKS too early, by {presented_at}");
                // Check the scheduled time too, because late maintenance could hide an early
                // deadline.
                let row = cluster.history.iter().rev().find_map(|(_, keyring)| keyring.get(&kid)).expect("it was on the keyring");
                prop_assert!(row.unpublished_at.is_none_or(|at| at.0 > presented_at), "{row:?} at {presented_at}");
            }
            let last = (expires + exchange_ms - 1).min(cluster.now.0);
            prop_assert!(cluster.keyring_at(last).is_some_and(|keyring| keyring.can_verify(&kid)), "exchange at {last}");
        }
        prop_assert!(cluster.state.keyring().keys.len() < 64);
    }
}

/// Checks that keys rotate often. The property above would prove little otherwise.
#[test]
fn keys_rotate_on_schedule_for_months() {
    let mut cluster = SimulatedCluster::new(Policy {
        key_rotation_ms: 10 * DAY,
        ..Policy::default()
    });
    for hour in 0..24 * 185 {
        cluster.now = cluster.now.plus_ms(HOUR);
        cluster.run_step(if hour % 7 == 0 {
            RotationStep::ConcurrentMaintenance
        } else {
            RotationStep::Maintenance
        });
    }
    assert_eq!(cluster.rotations, 18, "every ten days for half a year");
    let states: Vec<_> = cluster
        .state
        .keyring()
        .keys
        .iter()
        .map(|key| key.state.name())
        .collect();
    assert_eq!(
        states.iter().filter(|state| **state == "verifying").count(),
        3,
        "keys are retained for the 30-day session lifetime: {states:?}"
    );
    assert_eq!(cluster.state.keyring().published().count(), 2);
}
