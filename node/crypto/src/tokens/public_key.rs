//! Encodes public keys as JWK and PEM, and computes their thumbprints.

use super::der::{self, DerReader};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use curfew_model::domain::{Alg, SigningKeyRecord};
use jsonwebtoken::Algorithm;
use jsonwebtoken::jwk::{
    AlgorithmParameters, CommonParameters, EllipticCurve, EllipticCurveKeyParameters,
    EllipticCurveKeyType, Jwk, OctetKeyPairParameters, OctetKeyPairType, PublicKeyUse,
    RSAKeyParameters, RSAKeyType, ThumbprintHash,
};

/// Clusters use 2048-bit RSA keys.
const MODULUS_BYTES: usize = 256;
/// The RSA public exponent, 65537.
const EXPONENT: &[u8] = &[1, 0, 1];
/// See RFC 7468, section 2.
const PEM_LINE_CHARS: usize = 64;

// DER-encoded `AlgorithmIdentifier` values for `SubjectPublicKeyInfo`.
/// id-ecPublicKey, with the curve secp256r1 (RFC 5480, section 2.1.1).
const EC_P256: &[u8] = &[
    0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48,
    0xce, 0x3d, 0x03, 0x01, 0x07,
];
/// rsaEncryption, with NULL parameters (RFC 3279, section 2.3.1).
const RSA: &[u8] = &[
    0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00,
];
/// id-Ed25519 (RFC 8410, section 3).
const ED25519: &[u8] = &[0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70];

pub(super) fn algorithm(alg: Alg) -> Algorithm {
    match alg {
        Alg::Es256 => Algorithm::ES256,
        Alg::Rs256 => Algorithm::RS256,
        Alg::EdDsa => Algorithm::EdDSA,
    }
}

/// Returns the RFC 7638 thumbprint of a public key, or `None` if the key is invalid for `alg`.
pub(super) fn thumbprint(alg: Alg, public: &[u8]) -> Option<String> {
    let jwk = Jwk {
        common: CommonParameters::default(),
        algorithm: jwk_parameters(alg, public)?,
    };
    jwk.thumbprint(ThumbprintHash::SHA256).ok()
}

/// Converts the public key to a JWK (RFC 7517). Returns `None` if the key is invalid for its
/// algorithm or its thumbprint does not match the kid.
pub(super) fn jwk(record: &SigningKeyRecord) -> Option<Jwk> {
    if thumbprint(record.alg, &record.public)? != record.kid {
        return None;
    }
    let common = CommonParameters {
        public_key_use: Some(PublicKeyUse::Signature),
        key_algorithm: Some(algorithm(record.alg).into()),
        key_id: Some(record.kid.clone()),
        ..CommonParameters::default()
    };
    Some(Jwk {
        common,
        algorithm: jwk_parameters(record.alg, &record.public)?,
    })
}

fn jwk_parameters(alg: Alg, public: &[u8]) -> Option<AlgorithmParameters> {
    match alg {
        Alg::Es256 => parse_p256(public),
        Alg::Rs256 => parse_rsa(public),
        Alg::EdDsa => parse_ed25519(public),
    }
}

/// Parses an uncompressed P-256 point (SEC 1 section 2.3.3).
fn parse_p256(public: &[u8]) -> Option<AlgorithmParameters> {
    let (4, coordinates) = public.split_first().map(|(form, rest)| (*form, rest))? else {
        return None;
    };
    let (x, y) = coordinates
        .split_at_checked(32)
        .filter(|(_, y)| y.len() == 32)?;
    let key_type = EllipticCurveKeyType::EC;
    let curve = EllipticCurve::P256;
    Some(AlgorithmParameters::EllipticCurve(
        EllipticCurveKeyParameters {
            key_type,
            curve,
            x: encode(x),
            y: encode(y),
        },
    ))
}

/// Parses an `RSAPublicKey` (RFC 8017 appendix A.1.1). Accepts only the key size and exponent that
/// clusters use.
fn parse_rsa(public: &[u8]) -> Option<AlgorithmParameters> {
    let mut reader = DerReader::new(public);
    let mut sequence = DerReader::new(reader.read_value(der::SEQUENCE)?);
    let modulus = sequence.read_positive_integer()?;
    let exponent = sequence.read_positive_integer()?;
    let is_valid = modulus.len() == MODULUS_BYTES
        && modulus[0] >= 0x80
        && exponent == EXPONENT
        && sequence.is_empty()
        && reader.is_empty();
    let parameters = RSAKeyParameters {
        key_type: RSAKeyType::RSA,
        n: encode(modulus),
        e: encode(exponent),
    };
    is_valid.then_some(AlgorithmParameters::RSA(parameters))
}

/// Parses an Ed25519 public key (RFC 8032 section 5.1.5).
fn parse_ed25519(public: &[u8]) -> Option<AlgorithmParameters> {
    let key_type = OctetKeyPairType::OctetKeyPair;
    let curve = EllipticCurve::Ed25519;
    (public.len() == 32).then(|| {
        AlgorithmParameters::OctetKeyPair(OctetKeyPairParameters {
            key_type,
            curve,
            x: encode(public),
        })
    })
}

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Encodes the public key as a PEM `SubjectPublicKeyInfo` (RFC 5280, section 4.1).
pub(super) fn pem(alg: Alg, public: &[u8]) -> String {
    let algorithm = match alg {
        Alg::Es256 => EC_P256,
        Alg::Rs256 => RSA,
        Alg::EdDsa => ED25519,
    };
    // The first byte of a BIT STRING is the number of unused bits in its last byte.
    let bits = der::encode(der::BIT_STRING, &[&[0], public]);
    let text = STANDARD.encode(der::encode(der::SEQUENCE, &[algorithm, &bits]));
    let mut pem = String::from("-----BEGIN PUBLIC KEY-----\n");
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let (line, tail) = rest.split_at(rest.len().min(PEM_LINE_CHARS));
        pem.push_str(line);
        pem.push('\n');
        rest = tail;
    }
    pem + "-----END PUBLIC KEY-----\n"
}
