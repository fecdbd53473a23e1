//! Creates the cluster's CA and the certificates that it issues to nodes. All keys are ECDSA P-256.
//! The certificates include the extensions required by RFC 5280, because strict clients check them.

use crate::secret::{DecryptError, SecretRing, hex};
use aws_lc_rs::digest::{SHA256, digest};
use curfew_model::domain::{Ca, CaFingerprint, CaRing, NodeId, Owner, SecondaryCa, Timestamp};
use curfew_platform::clock::WALL_FLOOR_MS;
use curfew_platform::random;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use std::time::Duration;

const DAY_MS: u64 = 86_400_000;
const CA_LIFETIME_MS: u64 = 3_650 * DAY_MS;
const CERTIFICATE_LIFETIME_MS: u64 = 90 * DAY_MS;
/// The age at which a node renews its certificate.
const RENEWAL_AGE_MS: u64 = 30 * DAY_MS;
/// Certificates are backdated by this much to allow for clients with slow clocks.
const BACKDATING_MS: u64 = DAY_MS;
/// Every CA has this fixed start date, so that it stays valid if cluster time is set back.
const CA_VALID_FROM: Timestamp = Timestamp(WALL_FLOOR_MS - BACKDATING_MS);

#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// This node's cluster secrets cannot encrypt or decrypt the CA's key.
    #[error(
        "the CA's private key cannot be used: {0}. Give the node that secret; if it is lost, run `curfew ca reset`"
    )]
    Secret(#[from] DecryptError),
    /// `rcgen` rejected a name or a key.
    #[error("the certificate cannot be created: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// A node's certificate. It does not implement `Debug` because it contains the private key.
pub struct NodeCertificate {
    /// The private key, the certificate and its chain.
    pub pem: String,
    issued_at: Timestamp,
}

impl NodeCertificate {
    /// Returns true if the certificate has reached its renewal age, or the clock has been set back
    /// since it was issued.
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        now.ms_since(self.issued_at) >= RENEWAL_AGE_MS
            || self.issued_at.ms_since(now) >= BACKDATING_MS / 2
    }
}

/// Creates a CA and encrypts its key with the cluster secret identified by `secret_id`.
pub fn create(secrets: &SecretRing, secret_id: [u8; 8], now: Timestamp) -> Result<Ca, CaError> {
    // Clients look up issuers by name, so each CA needs a unique name.
    let name = format!("Curfew CA {}", hex(&random::bytes::<4>()));
    // A machine without a battery-backed clock may report a time far in the past.
    let starts_at = now.max(Timestamp(WALL_FLOOR_MS));
    let expires_at = Timestamp(starts_at.plus_ms(CA_LIFETIME_MS).unix_seconds() * 1_000);
    let key = KeyPair::generate()?;
    let certificate = ca_params(&name, expires_at).self_signed(&key)?;
    let mut fingerprint = CaFingerprint::default();
    fingerprint.copy_from_slice(digest(&SHA256, certificate.der()).as_ref());
    let owner = Owner::CaKey(fingerprint);
    Ok(Ca {
        fingerprint,
        name,
        pem: certificate.pem(),
        created_at: now,
        expires_at,
        key: secrets.encrypt_with_secret(
            &secret_id,
            &owner,
            key.serialized_der(),
            random::bytes(),
        )?,
        first_secret_id: secret_id,
    })
}

/// Cross-signs the current CA and the next CA in both directions.
pub fn cross_sign(secrets: &SecretRing, signing: &Ca, next: Ca) -> Result<SecondaryCa, CaError> {
    let certify = |subject: &Ca, signer: &Ca| -> Result<String, CaError> {
        let params = ca_params(&subject.name, subject.expires_at);
        let subject = load_issuer(secrets, subject)?;
        let signer = load_issuer(secrets, signer)?;
        Ok(params.signed_by(subject.key(), &signer)?.pem())
    };
    Ok(SecondaryCa {
        issued_pem: certify(signing, &next)?,
        received_pem: certify(&next, signing)?,
        ca: next,
        is_next: true,
    })
}

/// Generates a key and issues a certificate for the given host names and IP addresses. The
/// certificate expires no later than the CA.
pub fn issue(
    secrets: &SecretRing,
    cas: &CaRing,
    node_id: NodeId,
    hosts: &[String],
    now: Timestamp,
) -> Result<NodeCertificate, CaError> {
    let not_before = Timestamp(now.0.saturating_sub(BACKDATING_MS));
    let not_after = now
        .plus_ms(CERTIFICATE_LIFETIME_MS)
        .min(cas.signing.expires_at);
    let mut params = common_params(
        &format!("Curfew node {node_id}"),
        not_before.min(not_after),
        not_after,
    );
    params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &load_issuer(secrets, &cas.signing)?)?;
    let cross_signed = cas.secondary.as_ref().map_or("", |other| &other.issued_pem);
    Ok(NodeCertificate {
        pem: format!("{}{}{cross_signed}", key.serialize_pem(), certificate.pem()),
        issued_at: now,
    })
}

fn load_issuer(secrets: &SecretRing, ca: &Ca) -> Result<Issuer<'static, KeyPair>, CaError> {
    let pkcs8 = secrets.decrypt(&Owner::CaKey(ca.fingerprint), &ca.key)?;
    let params = ca_params(&ca.name, ca.expires_at);
    Ok(Issuer::new(params, KeyPair::try_from(pkcs8)?))
}

fn ca_params(name: &str, expires_at: Timestamp) -> CertificateParams {
    let mut params = common_params(name, CA_VALID_FROM, expires_at);
    // Allow one intermediate certificate, for cross-signing.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn common_params(name: &str, not_before: Timestamp, not_after: Timestamp) -> CertificateParams {
    let to_date_time = |timestamp: Timestamp| {
        date_time_ymd(1970, 1, 1) + Duration::from_secs(timestamp.unix_seconds())
    };
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = to_date_time(not_before);
    params.not_after = to_date_time(not_after);
    params.use_authority_key_identifier_extension = true;
    params
}
