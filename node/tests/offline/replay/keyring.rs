//! The reference model of the keyring, which derives each key's state from its history.

use curfew_model::command::{
    Outcome, Rejection, RewrapSigningKeys, RotateSigningKey, WithdrawSigningKey,
};
use curfew_model::domain::{
    ActivePolicy, Alg, Keyring, SigningKeyRecord, SigningKeyState, Timestamp, WrappedSigningKey,
};
use curfew_state::INACTIVE_KEYS_MAX;

/// Builds a key for a proposal. The state machine fills in the timestamps.
pub(super) fn new_key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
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

pub(super) fn initial_keyring() -> Keyring {
    Keyring {
        generation: 1,
        keys: vec![
            new_key("k0", SigningKeyState::Signing),
            new_key("k1", SigningKeyState::Next),
        ],
    }
}

#[derive(Clone, Debug, Default)]
struct KeyHistory {
    kid: String,
    created_at: Timestamp,
    signs_from: Option<Timestamp>,
    signed_until: Option<Timestamp>,
    max_jwt_ttl_seconds: u64,
    /// When the key's last JWT expires, and when that JWT can no longer be exchanged.
    deadlines: Option<(Timestamp, Timestamp)>,
    withdrawn: bool,
    /// The ID of the most recent wrapping secret, if the key was rewrapped.
    rewrap_secret_id: Option<[u8; 8]>,
    /// 0 initially, 1 once the key's JWTs have expired, and 2 once they can no longer be exchanged.
    retirement_stage: u8,
}

impl KeyHistory {
    fn state_name(&self) -> &'static str {
        match (
            self.withdrawn,
            self.retirement_stage,
            self.signs_from,
            self.signed_until,
        ) {
            (true, ..) => "withdrawn",
            (_, 2, ..) => "retired",
            (_, _, None, _) => "next",
            (_, _, Some(_), None) => "signing",
            _ => "verifying",
        }
    }

    fn is_inactive(&self) -> bool {
        matches!(self.state_name(), "withdrawn" | "retired")
    }

    fn retirement_stage_at(&self, now: Timestamp) -> u8 {
        let Some((expires_at, retires_at)) = self.deadlines.filter(|_| !self.withdrawn) else {
            return self.retirement_stage;
        };
        let stage = if now >= retires_at {
            2
        } else {
            u8::from(now >= expires_at)
        };
        stage.max(self.retirement_stage)
    }
}

#[derive(Default)]
pub(super) struct ModelKeyring {
    generation: u64,
    keys: Vec<KeyHistory>,
}

impl ModelKeyring {
    pub(super) fn init(&mut self, now: Timestamp, ttl_seconds: u64) {
        let new_history = |kid: &str, signs_from| KeyHistory {
            kid: kid.to_owned(),
            created_at: now,
            signs_from,
            ..KeyHistory::default()
        };
        *self = Self {
            generation: 1,
            keys: vec![
                KeyHistory {
                    max_jwt_ttl_seconds: ttl_seconds,
                    ..new_history("k0", Some(now))
                },
                new_history("k1", None),
            ],
        };
    }

    /// Updates the signing key's maximum JWT TTL after a policy change.
    pub(super) fn record_jwt_ttl(&mut self, ttl_seconds: u64) {
        let signer = self
            .find_by_state("signing")
            .expect("a signing key always exists");
        signer.max_jwt_ttl_seconds = signer.max_jwt_ttl_seconds.max(ttl_seconds);
    }

    /// Returns the longest JWT TTL among the published keys.
    pub(super) fn longest_jwt_ttl_seconds(&self) -> u64 {
        self.keys
            .iter()
            .filter(|key| !key.is_inactive() && key.retirement_stage == 0)
            .map(|key| key.max_jwt_ttl_seconds)
            .max()
            .unwrap_or(0)
    }

    pub(super) fn rotate(
        &mut self,
        active: &ActivePolicy,
        now: Timestamp,
        rotate: &RotateSigningKey,
    ) -> Outcome {
        if rotate.generation != self.generation {
            return Outcome::Rejected(Rejection::KeyringChanged(self.generation));
        }
        if self.keys.iter().any(|key| key.kid == rotate.next.kid) {
            return Outcome::Rejected(Rejection::AlreadyInUse);
        }
        let ready_at = self
            .find_by_state("next")
            .expect("a next key always exists")
            .created_at
            .plus_ms(active.policy.key_lead_ms);
        if now < ready_at && !rotate.force {
            return Outcome::Rejected(Rejection::NextKeyTooYoung(ready_at));
        }
        let signer = self
            .find_by_state("signing")
            .expect("a signing key always exists");
        // The last JWT expires after the staleness bound, its TTL, the leeway, and 10 seconds of
        // clock skew. These logs always use the minimum exchange window of one hour.
        let stale_ms = active.max_staleness_ms(now);
        let leeway = active.leeway_seconds(now);
        let expires_at =
            now.plus_ms(stale_ms + 1000 * (signer.max_jwt_ttl_seconds + leeway) + 10_000);
        signer.signed_until = Some(now);
        signer.deadlines = Some((expires_at, expires_at.plus_ms(3_600_000)));
        self.promote_next_key(now, active);
        self.finish_update(now, Some(&rotate.next.kid))
    }

    pub(super) fn withdraw(
        &mut self,
        active: &ActivePolicy,
        now: Timestamp,
        withdraw: &WithdrawSigningKey,
    ) -> Outcome {
        let Some(old_state) = self
            .keys
            .iter()
            .find(|key| key.kid == withdraw.kid)
            .map(KeyHistory::state_name)
        else {
            return Outcome::Rejected(Rejection::UnknownSigningKey);
        };
        if matches!(old_state, "withdrawn" | "retired") {
            return Outcome::Done;
        }
        if withdraw.generation != self.generation {
            return Outcome::Rejected(Rejection::KeyringChanged(self.generation));
        }
        let needs_replacement = old_state != "verifying";
        if needs_replacement && self.keys.iter().any(|key| key.kid == withdraw.next.kid) {
            return Outcome::Rejected(Rejection::AlreadyInUse);
        }
        self.keys
            .iter_mut()
            .find(|key| key.kid == withdraw.kid)
            .expect("checked above")
            .withdrawn = true;
        if old_state == "signing" {
            self.promote_next_key(now, active);
        }
        self.finish_update(now, needs_replacement.then_some(&*withdraw.next.kid))
    }

    pub(super) fn retire(&mut self, now: Timestamp, generation: u64) -> Outcome {
        if generation != self.generation {
            return Outcome::Rejected(Rejection::KeyringChanged(self.generation));
        }
        if self
            .keys
            .iter()
            .all(|key| key.retirement_stage_at(now) == key.retirement_stage)
        {
            return Outcome::Count(0);
        }
        self.keys
            .iter_mut()
            .for_each(|key| key.retirement_stage = key.retirement_stage_at(now));
        self.finish_update(now, None)
    }

    pub(super) fn rewrap(&mut self, rewrap: &RewrapSigningKeys) -> Outcome {
        if rewrap.generation != self.generation {
            return Outcome::Rejected(Rejection::KeyringChanged(self.generation));
        }
        if rewrap
            .wrapped
            .iter()
            .any(|(kid, _)| self.keys.iter().all(|key| key.kid != *kid))
        {
            return Outcome::Rejected(Rejection::UnknownSigningKey);
        }
        for (kid, wrapped) in &rewrap.wrapped {
            self.keys
                .iter_mut()
                .filter(|key| key.kid == *kid)
                .for_each(|key| key.rewrap_secret_id = Some(wrapped.secret_id));
        }
        self.generation += 1;
        Outcome::Done
    }

    fn promote_next_key(&mut self, now: Timestamp, active: &ActivePolicy) {
        let next = self
            .find_by_state("next")
            .expect("a next key always exists");
        next.signs_from = Some(now);
        next.max_jwt_ttl_seconds = active.policy.jwt_ttl_seconds;
    }

    fn finish_update(&mut self, now: Timestamp, new_kid: Option<&str>) -> Outcome {
        self.generation += 1;
        self.keys.extend(new_kid.map(|kid| KeyHistory {
            kid: kid.to_owned(),
            created_at: now,
            ..KeyHistory::default()
        }));
        while self.keys.iter().filter(|key| key.is_inactive()).count() > INACTIVE_KEYS_MAX {
            let oldest = self
                .keys
                .iter()
                .position(KeyHistory::is_inactive)
                .expect("an inactive key exists");
            self.keys.remove(oldest);
        }
        Outcome::Done
    }

    fn find_by_state(&mut self, state: &str) -> Option<&mut KeyHistory> {
        self.keys.iter_mut().find(|key| key.state_name() == state)
    }

    pub(super) fn assert_matches(&self, keyring: &Keyring) {
        assert_eq!(keyring.generation, self.generation);
        let actual: Vec<_> = keyring
            .keys
            .iter()
            .map(|key| (&*key.kid, key.state.name(), key.created_at, key.signs_from))
            .collect();
        let expected: Vec<_> = self
            .keys
            .iter()
            .map(|key| (&*key.kid, key.state_name(), key.created_at, key.signs_from))
            .collect();
        assert_eq!(actual, expected);
        for (key, history) in keyring.keys.iter().zip(&self.keys) {
            assert_eq!(
                key.wrapped.secret_id,
                history.rewrap_secret_id.unwrap_or([5; 8])
            );
            assert_eq!(keyring.can_verify(&key.kid), !history.is_inactive());
            let published = !history.is_inactive() && history.retirement_stage == 0;
            assert_eq!(
                keyring.published().any(|other| other.kid == key.kid),
                published,
                "{history:?}"
            );
        }
    }
}
