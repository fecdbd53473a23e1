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

/// `N` random bytes.
///
/// # Panics
/// When the operating system gives no random bytes. Nothing in this process would be safe without
/// them.
#[must_use]
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).expect("the operating system gives random bytes");
    bytes
}

/// The id of a new command.
#[must_use]
pub fn command_id() -> CommandId {
    CommandId(bytes())
}

/// The id of a new session.
#[must_use]
pub fn session_id() -> SessionId {
    SessionId(public_id())
}

/// The 256 bits of a new session token.
#[must_use]
pub fn token_bytes() -> [u8; 32] {
    bytes()
}

/// The id of a new API key.
#[must_use]
pub fn api_key_id() -> ApiKeyId {
    ApiKeyId(bytes())
}

/// The id of a new invitation.
#[must_use]
pub fn invitation_id() -> InvitationId {
    InvitationId(bytes())
}

/// The identity of a new data directory.
#[must_use]
pub fn store_uuid() -> StoreUuid {
    StoreUuid(bytes())
}

/// The identity of a new cluster; never zero.
#[must_use]
pub fn cluster_id() -> ClusterId {
    loop {
        let id = u32::from_le_bytes(bytes());
        if id != 0 {
            return ClusterId(id);
        }
    }
}

/// A nonce for a request whose response must repeat it: 16 bytes, base64url.
#[must_use]
pub fn nonce() -> String {
    URL_SAFE_NO_PAD.encode(bytes::<16>())
}

/// An id for a request that has none: 16 bytes, base64url.
#[must_use]
pub fn request_id() -> String {
    URL_SAFE_NO_PAD.encode(public_id())
}

/// Returns 16 bytes for a non-secret ID, such as a JWT ID.
#[must_use]
pub fn public_id() -> [u8; 16] {
    AHEAD.with_borrow_mut(Ahead::take)
}

/// Random bytes that were drawn in advance. Every request needs an id, and an id is not secret. One
/// large draw costs little more than a small one.
struct Ahead {
    bytes: [u8; 512],
    left: usize,
}

thread_local! {
    static AHEAD: RefCell<Ahead> = const { RefCell::new(Ahead { bytes: [0; 512], left: 0 }) };
}

impl Ahead {
    fn take(&mut self) -> [u8; 16] {
        if self.left == 0 {
            (self.bytes, self.left) = (bytes(), 512 / 16);
        }
        self.left -= 1;
        let (pieces, _) = self.bytes.as_chunks();
        pieces[self.left]
    }
}

/// The simulator's generator (SplitMix64). One seed gives the same bytes on every machine, so none of
/// them is secret.
#[cfg(curfew_simulation)]
mod rand {
    use std::cell::Cell;
    use std::convert::Infallible;

    thread_local! {
        static STATE: Cell<u64> = const { Cell::new(0) };
    }

    /// Sets which bytes this thread draws.
    pub fn seed(seed: u64) {
        STATE.set(seed);
        STATE.set(next());
    }

    pub(super) fn fill(bytes: &mut [u8]) -> Result<(), Infallible> {
        for piece in bytes.chunks_mut(8) {
            piece.copy_from_slice(&next().to_le_bytes()[..piece.len()]);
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
    fn no_two_draws_are_alike() {
        let drawn: BTreeSet<[u8; 16]> = (0..1_000).map(|_| bytes()).collect();
        assert_eq!(drawn.len(), 1_000);
        assert_ne!(nonce(), nonce());
        assert_eq!(request_id().len(), 22);
    }

    #[test]
    fn a_cluster_id_can_be_read_back() {
        let id = cluster_id();
        assert_eq!(id.to_string().parse(), Ok(id));
    }
}
