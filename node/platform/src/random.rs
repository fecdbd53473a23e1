//! The only module that generates random bytes, for IDs, tokens, and nonces.
//!
//! All bytes come from aws-lc's generator, which is seeded by the operating system, so they are all
//! suitable for secrets.

#[cfg(not(curfew_simulation))]
use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{ApiKeyId, ClusterId, CommandId, InvitationId, SessionId, StoreUuid};
use std::cell::RefCell;

#[cfg(curfew_simulation)]
pub use rand::seed;

/// Generates `N` random bytes.
///
/// # Panics
/// If the operating system's RNG fails. The process cannot run securely without it.
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).expect("the system RNG is available");
    bytes
}

pub fn command_id() -> CommandId {
    CommandId(bytes())
}

pub fn session_id() -> SessionId {
    SessionId(public_id())
}

/// Generates the 256 bits of a session token.
pub fn token_bytes() -> [u8; 32] {
    bytes()
}

pub fn api_key_id() -> ApiKeyId {
    ApiKeyId(bytes())
}

pub fn invitation_id() -> InvitationId {
    InvitationId(bytes())
}

pub fn store_uuid() -> StoreUuid {
    StoreUuid(bytes())
}

/// Generates a nonzero cluster ID.
pub fn cluster_id() -> ClusterId {
    loop {
        let id = u32::from_le_bytes(bytes());
        if id != 0 {
            return ClusterId(id);
        }
    }
}

/// Generates a 16-byte, base64url-encoded nonce for a response to echo.
pub fn nonce() -> String {
    URL_SAFE_NO_PAD.encode(bytes::<16>())
}

/// Generates a 16-byte, base64url-encoded request ID.
pub fn request_id() -> String {
    URL_SAFE_NO_PAD.encode(public_id())
}

/// Returns 16 bytes for a non-secret ID, such as a JWT ID.
pub fn public_id() -> [u8; 16] {
    ID_POOL.with_borrow_mut(IdPool::take)
}

/// A buffer of pregenerated random bytes for non-secret IDs. Every request needs an ID, and one
/// large RNG call costs little more than a small one.
struct IdPool {
    bytes: [u8; 512],
    remaining: usize,
}

thread_local! {
    static ID_POOL: RefCell<IdPool> = const { RefCell::new(IdPool { bytes: [0; 512], remaining: 0 }) };
}

impl IdPool {
    fn take(&mut self) -> [u8; 16] {
        if self.remaining == 0 {
            self.bytes = bytes();
            self.remaining = 512 / 16;
        }
        self.remaining -= 1;
        let (ids, _) = self.bytes.as_chunks();
        ids[self.remaining]
    }
}

/// The simulator's RNG (SplitMix64). It is deterministic for a given seed, so it is not suitable
/// for secrets.
#[cfg(curfew_simulation)]
mod rand {
    use std::cell::Cell;
    use std::convert::Infallible;

    thread_local! {
        static STATE: Cell<u64> = const { Cell::new(0) };
    }

    pub fn seed(seed: u64) {
        STATE.set(seed);
        STATE.set(next());
    }

    pub(super) fn fill(bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&next().to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }

    fn next() -> u64 {
        STATE.set(STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        let mut bits = STATE.get();
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn generated_values_are_unique() {
        let values: BTreeSet<[u8; 16]> = (0..1_000).map(|_| bytes()).collect();
        assert_eq!(values.len(), 1_000);
        assert_ne!(nonce(), nonce());
        assert_eq!(request_id().len(), 22);
    }

    #[test]
    fn generated_cluster_id_round_trips() {
        let id = cluster_id();
        assert_eq!(id.to_string().parse(), Ok(id));
    }
}
