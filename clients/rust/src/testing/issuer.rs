//! The fake's clock and signing key, and the verifier that trusts them.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_verifier::clock::{Clock, SystemClock};
use curfew_verifier::freshness::{Anchors, Beat};
use curfew_verifier::{Keys, Verifier};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(super) const LEASE_MS: u64 = 2_000;
const URL: &str = "http://curfew.invalid";

pub(super) struct Issuer {
    pub(super) verifier: Verifier,
    pub(super) is_available: bool,
    clock: Arc<ManualClock>,
    key: Ed25519KeyPair,
}

/// Milliseconds since the Unix epoch.
struct ManualClock(AtomicU64);

impl Clock for ManualClock {
    fn boot_us(&self) -> u64 {
        self.wall_ms().saturating_mul(1000)
    }

    fn wall_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

impl Issuer {
    pub(super) fn new(audience: &str) -> Self {
        let clock = Arc::new(ManualClock(SystemClock.wall_ms().into()));
        let builder = Verifier::builder()
            .nodes([URL])
            .api_key("fake")
            .issuer(URL)
            .audience(audience);
        // The follower never runs, so the verifier opens no connections.
        let (verifier, _) = builder
            .clock(clock.clone())
            .build()
            .expect("the audience is not empty");
        let key = Ed25519KeyPair::generate().expect("the system provides random bytes");
        let x = URL_SAFE_NO_PAD.encode(key.public_key());
        let jwk = json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "use": "sig", "kid": "fake", "x": x});
        let keys = Keys::from_jwks(json!({"keys": [jwk]}).to_string().as_bytes());
        verifier.core().set_keys(keys.expect("the key is valid"));
        let issuer = Self {
            verifier,
            is_available: true,
            clock,
            key,
        };
        issuer.advance(Duration::ZERO);
        issuer
    }

    pub(super) fn now_seconds(&self) -> u64 {
        self.clock.wall_ms() / 1000
    }

    /// Formats the time with a node's precision.
    pub(super) fn timestamp(&self) -> String {
        let time = jiff::Timestamp::from_millisecond(self.clock.wall_ms() as i64);
        time.unwrap_or(jiff::Timestamp::MAX).to_string()
    }

    /// Advances the clock, and renews the verifier's lease unless there is an outage.
    pub(super) fn advance(&self, duration: Duration) {
        self.clock
            .0
            .fetch_add(duration.as_millis() as u64, Ordering::SeqCst);
        let now = self.verifier.core().reading();
        let heartbeat = Beat {
            boot: String::new(),
            t_ms: 0,
            staleness_ms: 0,
            max_staleness_ms: LEASE_MS,
            fresh: self.is_available,
        };
        let mut anchors = Anchors::default();
        anchors.note(now, &heartbeat.boot, heartbeat.t_ms);
        if let Some(lease) = anchors.gain(&heartbeat, now) {
            self.verifier.core().renew(lease);
        }
    }

    pub(super) fn sign(&self, mut claims: Value) -> String {
        claims["iss"] = URL.into();
        let header = json!({"alg": "EdDSA", "typ": "at+jwt", "kid": "fake"});
        let message = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.key.sign(message.as_bytes()));
        format!("{message}.{signature}")
    }
}
