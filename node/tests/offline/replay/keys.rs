//! The reference model of the keyring, which derives each key's state from its history.

use curfew_model::command::{
    Outcome, Refusal, RewrapSigningKeys, RotateSigningKey, WithdrawSigningKey,
};
use curfew_model::domain::{
    Alg, Keyring, PolicyInForce, SigningKeyRecord, SigningKeyState, Timestamp, WrappedSigningKey,
};
use curfew_state::KEYS_ENDED_MAX;

/// Builds a key for a proposal. The state machine fills in the timestamps.
pub(super) fn key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg: Alg::Es256(()),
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

pub(super) fn first_keyring() -> Keyring {
    Keyring {
        generation: 1,
        keys: vec![
            key("k0", SigningKeyState::Signing(())),
            key("k1", SigningKeyState::Next(())),
        ],
    }
}

#[derive(Clone, Debug, Default)]
struct KeyHistory {
    kid: String,
    made: Timestamp,
    signs: Option<Timestamp>,
    ceased: Option<Timestamp>,
    life: u64,
    /// When the key's last JWT expires, and when that JWT can no longer be exchanged.
    expired: Option<(Timestamp, Timestamp)>,
    withdrawn: bool,
    /// The ID of the most recent wrapping secret, if the key was rewrapped.
    rewrapped: Option<[u8; 8]>,
    /// 0 initially, 1 once the key's JWTs have expired, and 2 once they can no longer be exchanged.
    retirement: u8,
}

impl KeyHistory {
    fn name(&self) -> &'static str {
        match (self.withdrawn, self.retirement, self.signs, self.ceased) {
            (true, ..) => "withdrawn",
            (_, 2, ..) => "retired",
            (_, _, None, _) => "next",
            (_, _, Some(_), None) => "signing",
            _ => "verifying",
        }
    }

    fn ended(&self) -> bool {
        matches!(self.name(), "withdrawn" | "retired")
    }

    fn due(&self, now: Timestamp) -> u8 {
        let Some((expired, useless)) = self.expired.filter(|_| !self.withdrawn) else {
            return self.retirement;
        };
        let seen = if now >= useless {
            2
        } else {
            u8::from(now >= expired)
        };
        seen.max(self.retirement)
    }
}

#[derive(Default)]
pub(super) struct ModelKeyring {
    generation: u64,
    scenarios: Vec<KeyHistory>,
}

impl ModelKeyring {
    pub(super) fn begin(&mut self, now: Timestamp, life: u64) {
        let scenario = |kid: &str, signs| KeyHistory {
            kid: kid.to_owned(),
            made: now,
            signs,
            ..KeyHistory::default()
        };
        *self = Self {
            generation: 1,
            scenarios: vec![
                KeyHistory {
                    life,
                    ..scenario("k0", Some(now))
                },
                scenario("k1", None),
            ],
        };
    }

    /// Updates the signing key's maximum JWT TTL after a policy change.
    pub(super) fn live_longer(&mut self, life: u64) {
        let signer = self.named("signing").expect("there always is a signer");
        signer.life = signer.life.max(life);
    }

    /// Returns the longest JWT TTL among the published keys.
    pub(super) fn longest_life(&self) -> u64 {
        self.scenarios
            .iter()
            .filter(|it| !it.ended() && it.retirement == 0)
            .map(|it| it.life)
            .max()
            .unwrap_or(0)
    }

    pub(super) fn rotate(
        &mut self,
        in_force: &PolicyInForce,
        now: Timestamp,
        rotate: &RotateSigningKey,
    ) -> Outcome {
        if rotate.generation != self.generation {
            return Outcome::Refused(Refusal::KeyringChanged(self.generation));
        }
        if self.scenarios.iter().any(|it| it.kid == rotate.next.kid) {
            return Outcome::Refused(Refusal::Taken(()));
        }
        let from = self
            .named("next")
            .expect("there always is a next key")
            .made
            .plus_ms(in_force.policy.key_lead_ms);
        if now < from && !rotate.force {
            return Outcome::Refused(Refusal::NextKeyTooYoung(from));
        }
        let signer = self.named("signing").expect("there always is a signer");
        // The last JWT expires after the staleness bound, its TTL, the leeway, and 10 seconds of
        // clock skew. These logs always use the minimum exchange window of one hour.
        let (stale_ms, leeway) = (in_force.max_staleness_ms(now), in_force.leeway_seconds(now));
        let expired = now.plus_ms(stale_ms + 1000 * (signer.life + leeway) + 10_000);
        (signer.ceased, signer.expired) = (Some(now), Some((expired, expired.plus_ms(3_600_000))));
        self.promote(now, in_force);
        self.changed(now, Some(&rotate.next.kid))
    }

    pub(super) fn withdraw(
        &mut self,
        in_force: &PolicyInForce,
        now: Timestamp,
        withdraw: &WithdrawSigningKey,
    ) -> Outcome {
        let Some(was) = self
            .scenarios
            .iter()
            .find(|it| it.kid == withdraw.kid)
            .map(KeyHistory::name)
        else {
            return Outcome::Refused(Refusal::UnknownSigningKey(()));
        };
        if matches!(was, "withdrawn" | "retired") {
            return Outcome::Done(());
        }
        if withdraw.generation != self.generation {
            return Outcome::Refused(Refusal::KeyringChanged(self.generation));
        }
        let replaced = was != "verifying";
        if replaced && self.scenarios.iter().any(|it| it.kid == withdraw.next.kid) {
            return Outcome::Refused(Refusal::Taken(()));
        }
        self.scenarios
            .iter_mut()
            .find(|it| it.kid == withdraw.kid)
            .expect("it was found")
            .withdrawn = true;
        if was == "signing" {
            self.promote(now, in_force);
        }
        self.changed(now, replaced.then_some(&*withdraw.next.kid))
    }

    pub(super) fn retire(&mut self, now: Timestamp, generation: u64) -> Outcome {
        if generation != self.generation {
            return Outcome::Refused(Refusal::KeyringChanged(self.generation));
        }
        if self.scenarios.iter().all(|it| it.due(now) == it.retirement) {
            return Outcome::Count(0);
        }
        self.scenarios
            .iter_mut()
            .for_each(|it| it.retirement = it.due(now));
        self.changed(now, None)
    }

    pub(super) fn rewrap(&mut self, rewrap: &RewrapSigningKeys) -> Outcome {
        if rewrap.generation != self.generation {
            return Outcome::Refused(Refusal::KeyringChanged(self.generation));
        }
        if rewrap
            .wrapped
            .iter()
            .any(|(kid, _)| self.scenarios.iter().all(|it| it.kid != *kid))
        {
            return Outcome::Refused(Refusal::UnknownSigningKey(()));
        }
        for (kid, wrapped) in &rewrap.wrapped {
            self.scenarios
                .iter_mut()
                .filter(|it| it.kid == *kid)
                .for_each(|it| it.rewrapped = Some(wrapped.secret_id));
        }
        self.generation += 1;
        Outcome::Done(())
    }

    fn promote(&mut self, now: Timestamp, in_force: &PolicyInForce) {
        let next = self.named("next").expect("there always is a next key");
        (next.signs, next.life) = (Some(now), in_force.policy.jwt_ttl_seconds);
    }

    fn changed(&mut self, now: Timestamp, made: Option<&str>) -> Outcome {
        self.generation += 1;
        self.scenarios.extend(made.map(|kid| KeyHistory {
            kid: kid.to_owned(),
            made: now,
            ..KeyHistory::default()
        }));
        while self.scenarios.iter().filter(|it| it.ended()).count() > KEYS_ENDED_MAX {
            let oldest = self
                .scenarios
                .iter()
                .position(KeyHistory::ended)
                .expect("there are too many");
            self.scenarios.remove(oldest);
        }
        Outcome::Done(())
    }

    fn named(&mut self, name: &str) -> Option<&mut KeyHistory> {
        self.scenarios.iter_mut().find(|it| it.name() == name)
    }

    pub(super) fn compare(&self, keyring: &Keyring) {
        assert_eq!(keyring.generation, self.generation);
        let theirs: Vec<_> = keyring
            .keys
            .iter()
            .map(|key| (&*key.kid, key.state.name(), key.created_at, key.signs_from))
            .collect();
        let ours: Vec<_> = self
            .scenarios
            .iter()
            .map(|it| (&*it.kid, it.name(), it.made, it.signs))
            .collect();
        assert_eq!(theirs, ours);
        for (key, scenario) in keyring.keys.iter().zip(&self.scenarios) {
            assert_eq!(key.wrapped.secret_id, scenario.rewrapped.unwrap_or([5; 8]));
            assert_eq!(keyring.verifies(&key.kid), !scenario.ended());
            let published = !scenario.ended() && scenario.retirement == 0;
            assert_eq!(
                keyring.published().any(|it| it.kid == key.kid),
                published,
                "{scenario:?}"
            );
        }
    }
}
