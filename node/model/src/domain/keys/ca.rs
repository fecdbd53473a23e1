//! The cluster's CA, which issues the listeners' certificates, and the steps for rotating it.
//!
//! During a rotation, the two CAs cross-sign each other's keys, and nodes include the cross-signed
//! certificate in their chain. A client that trusts only one of the CAs can therefore connect,
//! regardless of which CA is signing.
//!
//! `server/src/tasks/certificate_issuer.rs` issues and renews each node's certificate.

use crate::domain::{SealedSecret, Timestamp};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// The SHA-256 hash of a CA's DER-encoded certificate.
pub type CaFingerprint = [u8; 32];

/// The validity period of a certificate. A bound is `None` if it cannot be parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Validity {
    /// When the certificate becomes valid.
    pub from: Option<Timestamp>,
    /// When the certificate expires.
    pub until: Option<Timestamp>,
}

/// A certificate authority.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ca {
    pub fingerprint: CaFingerprint,
    /// The certificate's common name.
    pub name: String,
    /// The self-signed certificate.
    pub pem: String,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
    /// The private key, in PKCS #8 format.
    pub key: SealedSecret,
    /// The ID of the cluster secret that originally encrypted the private key, even if the key has
    /// since been re-encrypted.
    pub first_secret_id: [u8; 8],
}

/// The CAs of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CaRing {
    /// The CA that issues node certificates.
    pub signing: Ca,
    /// Present only during a rotation.
    pub secondary: Option<SecondaryCa>,
}

/// The incoming or outgoing CA during a rotation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecondaryCa {
    pub ca: Ca,
    /// `true` for the incoming CA, and `false` for the outgoing one.
    pub is_next: bool,
    /// The cross-signed certificate that this CA issued to the signing CA.
    pub issued_pem: String,
    /// The cross-signed certificate that the signing CA issued to this CA.
    pub received_pem: String,
}

tagged! {
    /// A step in the CA lifecycle. Each fingerprint identifies the signing CA that the proposer
    /// expects.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum CaChange {
        /// Creates the first CA.
        1 => Create(Ca),
        /// Adds the next CA.
        2 => Add((CaFingerprint, SecondaryCa)),
        /// Makes the next CA the signing CA.
        3 => Activate(CaFingerprint),
        /// Deletes the previous CA.
        4 => Retire(CaFingerprint),
        /// Deletes all CAs.
        5 => Reset(CaFingerprint),
    }
}

impl CaRing {
    pub fn new(signing: Ca) -> Self {
        Self {
            signing,
            secondary: None,
        }
    }

    /// Returns all CAs, starting with the signing CA.
    pub fn all(&self) -> impl Iterator<Item = &Ca> {
        std::iter::once(&self.signing).chain(self.secondary.iter().map(|secondary| &secondary.ca))
    }

    /// Returns the newest CA, which is the only one that clients need to trust at any step of a
    /// rotation. This keeps retired CAs out of their trust stores.
    pub fn trusted(&self) -> &Ca {
        let next = self
            .secondary
            .as_ref()
            .filter(|secondary| secondary.is_next);
        next.map_or(&self.signing, |next| &next.ca)
    }

    /// Adds the next CA. Returns `None` if a rotation is already in progress.
    pub fn with_next(self, next: SecondaryCa) -> Option<Self> {
        (self.secondary.is_none() && next.is_next).then_some(Self {
            signing: self.signing,
            secondary: Some(next),
        })
    }

    /// Makes the next CA the signing CA. Returns `None` if there is no next CA.
    pub fn activate_next(self) -> Option<Self> {
        let next = self.secondary.filter(|secondary| secondary.is_next)?;
        Some(Self {
            signing: next.ca,
            secondary: Some(SecondaryCa {
                ca: self.signing,
                is_next: false,
                issued_pem: next.received_pem,
                received_pem: next.issued_pem,
            }),
        })
    }

    /// Removes the previous CA. Returns `None` if there isn't one.
    pub fn retire_previous(self) -> Option<Self> {
        let has_previous = self.secondary.is_some_and(|secondary| !secondary.is_next);
        has_previous.then(|| Self::new(self.signing))
    }

    /// Returns the CAs that survive a compromise, which are those whose key has only ever been
    /// encrypted with the new cluster secret.
    pub fn without_compromised(&self, new_secret_id: [u8; 8]) -> Option<Self> {
        let is_safe =
            |ca: &&Ca| ca.first_secret_id == new_secret_id && ca.key.secret_id == new_secret_id;
        if self.all().all(|ca| is_safe(&ca)) {
            return Some(self.clone());
        }
        self.all().find(is_safe).cloned().map(Self::new)
    }
}
