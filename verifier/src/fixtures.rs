//! Unit test fixtures, including a manual clock and a JWT signer.

use crate::clock::{Clock, Reading};
use crate::core::Core;
use crate::freshness::{Anchors, Beat, Lease};
use crate::{Keys, SessionId, Settings};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[path = "../tests/support/signer.rs"]
mod signer;
pub(crate) use signer::{Signer, jwks};

pub(crate) const ISSUER: &str = "https://sessions.example.com";
/// 2026-01-01T10:00:00Z.
pub(crate) const NOW_SECONDS: u64 = 1_767_261_600;
/// The ID of the node process in test heartbeats.
const BOOT_ID: &str = "boot-1";

#[derive(Debug)]
pub(crate) struct ManualClock {
    boot_us: AtomicU64,
    wall_ms: AtomicU64,
}

impl ManualClock {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            boot_us: AtomicU64::new(1_000_000_000),
            wall_ms: AtomicU64::new(NOW_SECONDS * 1000),
        })
    }

    /// Advances both clocks.
    pub(crate) fn advance_ms(&self, ms: u64) {
        self.boot_us.fetch_add(ms * 1000, Ordering::SeqCst);
        self.wall_ms.fetch_add(ms, Ordering::SeqCst);
    }

    pub(crate) fn set_wall_ms(&self, wall_ms: u64) {
        self.wall_ms.store(wall_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn boot_us(&self) -> u64 {
        self.boot_us.load(Ordering::SeqCst)
    }

    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::SeqCst)
    }
}

pub(crate) fn session(byte: u8) -> SessionId {
    SessionId([byte; 16])
}

/// Returns the claims of a JWT issued at `NOW_SECONDS`.
pub(crate) fn claims(session: SessionId, user: &str, rev: u64) -> Value {
    json!({
        "iss": ISSUER, "sub": user, "aud": "curfew", "client_id": "web", "exp": NOW_SECONDS + 300, "iat": NOW_SECONDS, "jti": "AAAA",
        "sid": session.to_string(), "rev": rev, "auth_time": NOW_SECONDS, "acr": "aal1", "role": "admin",
    })
}

pub(crate) fn settings() -> Settings {
    Settings {
        issuer: Some(ISSUER.to_owned()),
        ..Settings::default()
    }
}

/// Returns a heartbeat from a node whose boot clock matches the verifier's.
pub(crate) fn heartbeat(now: Reading, max_staleness_ms: u64) -> Beat {
    Beat {
        boot: BOOT_ID.to_owned(),
        t_ms: now.boot_us / 1000,
        staleness_ms: 0,
        max_staleness_ms,
        fresh: true,
    }
}

/// Returns a lease that starts at `now`.
pub(crate) fn lease(now: Reading, max_staleness_ms: u64) -> Lease {
    let mut anchors = Anchors::default();
    anchors.note(now, BOOT_ID, now.boot_us / 1000);
    anchors
        .gain(&heartbeat(now, max_staleness_ms), now)
        .unwrap()
}

/// Returns a core with one key and a 2-second lease.
pub(crate) fn fresh_core(clock: &Arc<ManualClock>, signer: &Signer, settings: Settings) -> Core {
    let core = Core::new(settings, clock.clone());
    core.set_keys(Keys::from_jwks(jwks(&[signer]).as_bytes()).unwrap());
    core.renew(lease(core.reading(), 2_000));
    core
}
