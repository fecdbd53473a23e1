//! The cluster's CA, which issues the listeners' certificates, and the steps for rotating it.
//!
//! During a rotation, the two CAs cross-sign each other's keys, and nodes include the cross-signed
//! certificate in their chain. A client that trusts only one of the CAs can therefore connect,
//! regardless of which CA is signing.

use crate::domain::{SealedSecret, Timestamp};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// The SHA-256 of the certificate of a CA, in DER.
pub type CaFingerprint = [u8; 32];

/// The validity period of a certificate. A bound is `None` if it cannot be parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Validity {
    /// When the certificate becomes valid.
    pub from: Option<Timestamp>,
    /// When the certificate expires.
    pub until: Option<Timestamp>,
}

/// One CA.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ca {
    /// Identifies it.
    pub fingerprint: CaFingerprint,
    /// The common name in its certificate.
    pub name: String,
    /// Its self-signed certificate.
    pub pem: String,
    /// When it was made.
    pub created_at: Timestamp,
    /// When its certificate expires.
    pub expires_at: Timestamp,
    /// Its private key, in PKCS #8.
    pub key: SealedSecret,
    /// The id of the first cluster secret that has encrypted the key. A rewrap does not change it.
    pub first_secret_id: [u8; 8],
}

/// The CAs of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CaRing {
    /// The CA that issues the certificates of the nodes.
    pub signing: Ca,
    /// The second CA, during a replacement.
    pub other: Option<OtherCa>,
}

/// The CA that does not sign.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OtherCa {
    /// The CA.
    pub ca: Ca,
    /// Whether it will sign. Otherwise it has signed before.
    pub is_next: bool,
    /// Its certificate for the key of the signing CA.
    pub issued_pem: String,
    /// The certificate of the signing CA for its key.
    pub received_pem: String,
}

tagged! {
    /// A step in the life of the CAs. A fingerprint is that of the signing CA which the proposer saw.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum CaChange {
        /// Makes the first CA.
        1 => Create(Ca),
        /// Adds the next CA.
        2 => Add((CaFingerprint, OtherCa)),
        /// Lets the next CA sign.
        3 => Activate(CaFingerprint),
        /// Deletes the CA that has signed before.
        4 => Retire(CaFingerprint),
        /// Deletes all CAs.
        5 => Reset(CaFingerprint),
    }
}

impl CaRing {
    /// A ring with one CA.
    #[must_use]
    pub fn new(signing: Ca) -> Self {
        Self {
            signing,
            other: None,
        }
    }

    /// The signing CA, then the other one.
    pub fn all(&self) -> impl Iterator<Item = &Ca> {
        std::iter::once(&self.signing).chain(self.other.iter().map(|other| &other.ca))
    }

    /// The CA that clients should trust: the newest. They need no other at any step of a
    /// replacement, so their file never keeps a retired CA.
    #[must_use]
    pub fn trusted(&self) -> &Ca {
        let next = self.other.as_ref().filter(|other| other.is_next);
        next.map_or(&self.signing, |next| &next.ca)
    }

    /// The ring with a next CA; `None` during a replacement.
    #[must_use]
    pub fn with_next(self, next: OtherCa) -> Option<Self> {
        (self.other.is_none() && next.is_next).then_some(Self {
            signing: self.signing,
            other: Some(next),
        })
    }

    /// The ring in which the next CA signs; `None` if there is no next CA.
    #[must_use]
    pub fn activated(self) -> Option<Self> {
        let next = self.other.filter(|other| other.is_next)?;
        Some(Self {
            signing: next.ca,
            other: Some(OtherCa {
                ca: self.signing,
                is_next: false,
                issued_pem: next.received_pem,
                received_pem: next.issued_pem,
            }),
        })
    }

    /// The ring without the previous CA; `None` if there is no previous CA.
    #[must_use]
    pub fn retired(self) -> Option<Self> {
        let has_previous = self.other.is_some_and(|other| !other.is_next);
        has_previous.then(|| Self::new(self.signing))
    }

    /// The CAs that survive a compromise: those whose key has only ever been encrypted with the new
    /// cluster secret.
    #[must_use]
    pub fn after_theft(&self, new_secret_id: [u8; 8]) -> Option<Self> {
        let is_safe =
            |ca: &&Ca| ca.first_secret_id == new_secret_id && ca.key.secret_id == new_secret_id;
        if self.all().all(|ca| is_safe(&ca)) {
            return Some(self.clone());
        }
        self.all().find(is_safe).cloned().map(Self::new)
    }
}
