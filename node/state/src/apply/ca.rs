//! Applies changes to the cluster's certificate authorities.

use super::remember::CommandResult;
use crate::State;
use crate::rows::StoredOutcome;
use curfew_model::command::{Refusal, Resealed};
use curfew_model::domain::{CaChange, CaFingerprint, CaRing};

impl State {
    /// Returns the cluster's CAs, which are created on first use.
    #[must_use]
    pub fn cas(&self) -> Option<&CaRing> {
        self.tables.cas.only().map(|ring| &**ring)
    }

    /// Returns the number of CAs that a compromise recovery would remove.
    #[must_use]
    pub fn stolen_cas(&self, new_secret_id: [u8; 8]) -> u64 {
        let count = |ring: Option<&CaRing>| ring.map_or(0, |ring| ring.all().count() as u64);
        let kept = self.cas().and_then(|ring| ring.after_theft(new_secret_id));
        count(self.cas()) - count(kept.as_ref())
    }

    /// Returns the ID of the cluster secret that encrypts the signing keys. Every member has this
    /// secret.
    #[must_use]
    pub fn common_secret_id(&self) -> Option<[u8; 8]> {
        let signer = self.keyring().signing()?;
        Some(signer.wrapped.secret_id)
    }

    /// Deletes the CAs during a restore. This bypasses the log, because the caller persists the
    /// entire state.
    pub fn drop_restored_cas(&mut self) {
        self.write_cas(None);
        self.ledger.take();
    }

    pub(super) fn change_ca(&mut self, change: CaChange) -> Result<CommandResult, Refusal> {
        let seen = |signer: CaFingerprint| {
            let ring = self.cas().filter(|ring| ring.signing.fingerprint == signer);
            ring.cloned()
        };
        let changed = match change {
            // A compromise recovery or a rewrap may have replaced the secret since the proposer
            // generated the CA.
            CaChange::Create(ca) => (self.cas().is_none()
                && self.common_secret_id() == Some(ca.key.secret_id))
            .then(|| Some(CaRing::new(ca))),
            CaChange::Add((signer, next)) => {
                seen(signer).and_then(|it| it.with_next(next)).map(Some)
            }
            CaChange::Activate(signer) => seen(signer).and_then(CaRing::activated).map(Some),
            CaChange::Retire(signer) => seen(signer).and_then(CaRing::retired).map(Some),
            CaChange::Reset(signer) => seen(signer).map(|_| None),
        };
        self.write_cas(changed.ok_or(Refusal::CaChanged(()))?);
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn end_stolen_cas(&mut self, new_secret_id: [u8; 8]) {
        self.write_cas(self.cas().and_then(|ring| ring.after_theft(new_secret_id)));
    }

    pub(super) fn reseal_ca_key(&mut self, value: Resealed) -> Option<()> {
        let mut ring = self.cas()?.clone();
        let other = ring.other.as_mut().map(|other| &mut other.ca);
        let mut cas = std::iter::once(&mut ring.signing).chain(other);
        cas.find(|ca| ca.key.nonce == value.old_nonce)?.key = value.sealed;
        self.write_cas(Some(ring));
        Some(())
    }

    fn write_cas(&mut self, ring: Option<CaRing>) {
        match ring {
            Some(ring) => self.tables.cas.put(ring, &mut self.ledger),
            None => drop(self.tables.cas.remove((), &mut self.ledger)),
        }
    }
}
