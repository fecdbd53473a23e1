//! Fixtures shared by the integration tests and benchmarks.

#![allow(dead_code, reason = "each binary uses only some fixtures")]

pub(crate) mod signer;

use curfew_verifier::clock::{Clock as _, SystemClock};
use curfew_verifier::core::Core;
use curfew_verifier::freshness::{Anchors, Beat};
use curfew_verifier::memory::{Revocation, Scope};
use curfew_verifier::{Keys, SessionId, Settings};
use serde_json::{Value, json};
use signer::{Signer, jwks};
use std::sync::Arc;

pub(crate) const ISSUER: &str = "http://127.0.0.1:7400";

/// Returns typical claims for session number `n`.
pub(crate) fn claims(n: u64) -> Value {
    let now = SystemClock.wall_ms() / 1000;
    json!({
        "iss": ISSUER, "sub": format!("user-{n}"), "aud": "curfew", "client_id": "bench", "exp": now + 3_600, "iat": now, "jti": format!("AwMDAwMDAwMDAwMDA{n}"),
        "sid": session(n).to_string(), "rev": 1_000_000 + n, "auth_time": now, "acr": "aal1", "amr": ["pwd", "otp"], "role": "admin",
    })
}

/// Returns a deterministic, pseudorandom ID for session number `n`.
pub(crate) fn session(n: u64) -> SessionId {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(
        &aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &n.to_le_bytes()).as_ref()[..16],
    );
    SessionId(bytes)
}

/// Returns a core that trusts `signer` and stays fresh for an hour.
pub(crate) fn core(signer: &Signer, cache_capacity: usize) -> Arc<Core> {
    let core = Core::new(
        Settings {
            issuer: Some(ISSUER.to_owned()),
            seen_max: cache_capacity,
            ..Settings::default()
        },
        Arc::new(SystemClock),
    );
    core.set_keys(Keys::from_jwks(jwks(&[signer]).as_bytes()).expect("a key set"));
    let now = core.reading();
    let mut anchors = Anchors::default();
    anchors.note(now, "boot", 1_000);
    let beat = Beat {
        boot: "boot".to_owned(),
        t_ms: 1_000,
        staleness_ms: 0,
        max_staleness_ms: 3_600_000,
        fresh: true,
    };
    core.renew(anchors.gain(&beat, now).expect("a lease"));
    Arc::new(core)
}

pub(crate) fn revocation(n: u64) -> Revocation {
    Revocation {
        scope: Scope::Session(session(n)),
        reason: None,
        keep_ms: 317_000,
    }
}
