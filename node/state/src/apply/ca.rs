//! Applies changes to the cluster's certificate authorities.

use super::deduplication::CommandResult;
use crate::State;
use crate::rows::StoredOutcome;
use curfew_model::command::{Rejection, ResealedValue};
use curfew_model::domain::{CaChange, CaFingerprint, CaRing};

impl State {
    /// Returns the cluster's CAs, which are created on first use.
    pub fn ca_ring(&self) -> Option<&CaRing> {
        self.tables.ca_ring.singleton().map(|ring| &**ring)
    }

    /// Returns the number of CAs that a compromise recovery would remove.
    pub fn count_compromised_cas(&self, new_secret_id: [u8; 8]) -> u64 {
        let count = |ring: Option<&CaRing>| ring.map_or(0, |ring| ring.all().count() as u64);
        let retained = self
            .ca_ring()
            .and_then(|ring| ring.without_compromised(new_secret_id));
        count(self.ca_ring()) - count(retained.as_ref())
    }

    /// Returns the ID of the cluster secret that encrypts the signing keys. Every member has this
    /// secret.
    pub fn common_secret_id(&self) -> Option<[u8; 8]> {
        let signer = self.keyring().signing()?;
        Some(signer.wrapped.secret_id)
    }

    /// Deletes the CAs during a restore. This bypasses the log, because the caller persists the
    /// entire state.
    pub fn drop_restored_cas(&mut self) {
        self.write_ca_ring(None);
        self.ledger.take();
    }

    pub(super) fn change_ca(&mut self, change: CaChange) -> Result<CommandResult, Rejection> {
        let ring_with_signer = |signer: CaFingerprint| {
            let ring = self
                .ca_ring()
                .filter(|ring| ring.signing.fingerprint == signer);
            ring.cloned()
        };
        let new_ring = match change {
            // Check the secret that encrypts the CA's key. The cluster secret may have been
            // replaced since the CA was generated, by a rotation or a compromise recovery.
            CaChange::Create(ca) => (self.ca_ring().is_none()
                && self.common_secret_id() == Some(ca.key.secret_id))
            .then(|| Some(CaRing::new(ca))),
            CaChange::Add((signer, next)) => ring_with_signer(signer)
                .and_then(|ring| ring.with_next(next))
                .map(Some),
            CaChange::Activate(signer) => ring_with_signer(signer)
                .and_then(CaRing::activate_next)
                .map(Some),
            CaChange::Retire(signer) => ring_with_signer(signer)
                .and_then(CaRing::retire_previous)
                .map(Some),
            CaChange::Reset(signer) => ring_with_signer(signer).map(|_| None),
        };
        self.write_ca_ring(new_ring.ok_or(Rejection::CaChanged)?);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn remove_compromised_cas(&mut self, new_secret_id: [u8; 8]) {
        self.write_ca_ring(
            self.ca_ring()
                .and_then(|ring| ring.without_compromised(new_secret_id)),
        );
    }

    pub(super) fn reseal_ca_key(&mut self, value: ResealedValue) -> Option<()> {
        let mut ring = self.ca_ring()?.clone();
        let other = ring.secondary.as_mut().map(|other| &mut other.ca);
        let mut cas = std::iter::once(&mut ring.signing).chain(other);
        cas.find(|ca| ca.key.nonce == value.old_nonce)?.key = value.sealed;
        self.write_ca_ring(Some(ring));
        Some(())
    }

    fn write_ca_ring(&mut self, ring: Option<CaRing>) {
        match ring {
            Some(ring) => self.tables.ca_ring.put(ring, &mut self.ledger),
            None => drop(self.tables.ca_ring.remove((), &mut self.ledger)),
        }
    }
}
