//! A public key that is bound to one algorithm.
//!
//! RSA signatures bypass `jsonwebtoken`, which reparses the key for every signature. See
//! docs/contribute/decisions.md for measurements.
//!
//! The crypto provider is always specified explicitly. The process's default provider belongs to
//! the service: using it once would lock in the choice, and it panics if the service has enabled a
//! second provider. For the same reason, this crate enables no provider by default, and then calls
//! aws-lc directly for every algorithm.

use super::{Jws, JwsError};
use aws_lc_rs::signature::{
    self, ParsedPublicKey, RsaParameters, RsaPublicKeyComponents, VerificationAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{
    AlgorithmParameters, EllipticCurve, EllipticCurveKeyParameters, Jwk, KeyOperations,
    PublicKeyUse, RSAKeyParameters,
};
use jsonwebtoken::{Algorithm, DecodingKey};
use std::fmt;

/// The size of an RSA-8192 signature.
const SIGNATURE_MAX_BYTES: usize = 1024;
/// RSA keys must have at least 2048 bits.
const MODULUS_MIN_BYTES: usize = 256;
/// Libraries disagree on whether to accept longer RSA exponents.
const EXPONENT_MAX_BYTES: usize = 4;

/// The reason a JWK cannot be used to verify signatures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JwkError {
    /// `use` or `key_ops` does not allow the key to verify signatures.
    #[error("the key is not for verifying signatures (use, key_ops)")]
    Use,
    /// `alg` is missing, unknown, or doesn't match the key type.
    #[error("the key's alg is missing, unknown, or does not match its type")]
    Alg,
    /// The key is not on its curve, is too short, or is not canonically encoded.
    #[error("the parameters of the key are not valid")]
    Parameters,
}

/// A public key that is bound to one algorithm.
pub struct VerifyingKey {
    alg: Algorithm,
    key: PublicKey,
}

enum PublicKey {
    Rsa(ParsedPublicKey),
    Curve(ParsedPublicKey, DecodingKey),
}

impl VerifyingKey {
    /// Parses a JWK (RFC 7517), which must specify `alg`.
    pub fn from_jwk(jwk: &Jwk) -> Result<Self, JwkError> {
        let has_wrong_use = jwk
            .common
            .public_key_use
            .as_ref()
            .is_some_and(|usage| *usage != PublicKeyUse::Signature);
        let has_wrong_operations = jwk
            .common
            .key_operations
            .as_ref()
            .is_some_and(|operations| !operations.contains(&KeyOperations::Verify));
        if has_wrong_use || has_wrong_operations {
            return Err(JwkError::Use);
        }
        let alg = jwk
            .common
            .key_algorithm
            .and_then(|alg| Algorithm::try_from(alg).ok())
            .ok_or(JwkError::Alg)?;
        Ok(Self {
            alg,
            key: PublicKey::parse(alg, &jwk.algorithm)?,
        })
    }

    /// Checks the algorithm and signature of `jws` against this key.
    ///
    /// # Errors
    /// [`JwsError::Alg`], [`JwsError::Encoding`], [`JwsError::Signature`].
    pub fn check(&self, jws: &Jws<'_>) -> Result<(), JwsError> {
        self.check_alg(jws)?;
        self.check_signature(jws.message.as_bytes(), jws.signature)
    }

    /// Checks that `jws` specifies exactly this key's algorithm. The key determines the algorithm,
    /// never the token (RFC 8725 section 3.1).
    ///
    /// # Errors
    /// [`JwsError::Alg`].
    pub fn check_alg(&self, jws: &Jws<'_>) -> Result<(), JwsError> {
        let claimed: Result<Algorithm, _> = jws.alg().parse();
        if claimed.is_ok_and(|claimed| claimed == self.alg) {
            Ok(())
        } else {
            Err(JwsError::Alg)
        }
    }

    /// Checks that `signature`, in base64url, is this key's signature of `message`.
    ///
    /// # Errors
    /// [`JwsError::Encoding`], [`JwsError::Signature`].
    pub fn check_signature(&self, message: &[u8], signature: &str) -> Result<(), JwsError> {
        let mut bytes = [0; SIGNATURE_MAX_BYTES];
        let length = match URL_SAFE_NO_PAD.decode_slice(signature, &mut bytes) {
            Ok(length) => length,
            Err(base64::DecodeSliceError::OutputSliceTooSmall) => return Err(JwsError::Signature),
            Err(base64::DecodeSliceError::DecodeError(_)) => return Err(JwsError::Encoding),
        };
        if self
            .key
            .is_valid_signature(self.alg, message, &bytes[..length])
        {
            Ok(())
        } else {
            Err(JwsError::Signature)
        }
    }
}

impl fmt::Debug for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifyingKey")
            .field("alg", &self.alg)
            .finish_non_exhaustive()
    }
}

impl PublicKey {
    /// Each algorithm requires a specific key type and curve (RFC 7518 section 3.1, RFC 8037
    /// section 3.1).
    fn parse(alg: Algorithm, parameters: &AlgorithmParameters) -> Result<Self, JwkError> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        match (alg, parameters) {
            (ES256, AlgorithmParameters::EllipticCurve(key))
                if key.curve == EllipticCurve::P256 =>
            {
                parse_ec_key(&signature::ECDSA_P256_SHA256_FIXED, key, 32)
            }
            (ES384, AlgorithmParameters::EllipticCurve(key))
                if key.curve == EllipticCurve::P384 =>
            {
                parse_ec_key(&signature::ECDSA_P384_SHA384_FIXED, key, 48)
            }
            (EdDSA, AlgorithmParameters::OctetKeyPair(key))
                if key.curve == EllipticCurve::Ed25519 =>
            {
                // Check the length here, because aws-lc would parse longer input as DER.
                let x: [u8; 32] = decode(&key.x)?
                    .try_into()
                    .map_err(|_| JwkError::Parameters)?;
                validate_curve_key(&signature::ED25519, &x, DecodingKey::from_ed_der)
            }
            (RS256, AlgorithmParameters::RSA(key)) => {
                parse_rsa_key(&signature::RSA_PKCS1_2048_8192_SHA256, key)
            }
            (RS384, AlgorithmParameters::RSA(key)) => {
                parse_rsa_key(&signature::RSA_PKCS1_2048_8192_SHA384, key)
            }
            (RS512, AlgorithmParameters::RSA(key)) => {
                parse_rsa_key(&signature::RSA_PKCS1_2048_8192_SHA512, key)
            }
            (PS256, AlgorithmParameters::RSA(key)) => {
                parse_rsa_key(&signature::RSA_PSS_2048_8192_SHA256, key)
            }
            (PS384, AlgorithmParameters::RSA(key)) => {
                parse_rsa_key(&signature::RSA_PSS_2048_8192_SHA384, key)
            }
            (PS512, AlgorithmParameters::RSA(key)) => {
                parse_rsa_key(&signature::RSA_PSS_2048_8192_SHA512, key)
            }
            _ => Err(JwkError::Alg),
        }
    }

    fn is_valid_signature(&self, alg: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Rsa(key) => key.verify_sig(message, signature).is_ok(),
            Self::Curve(parsed, key) => {
                let verify_directly = || parsed.verify_sig(message, signature).is_ok();
                let is_valid = verify_with_provider(alg, key, message, signature)
                    .unwrap_or_else(verify_directly);
                // The workspace enables the provider, so apply the test vectors to both paths.
                #[cfg(test)]
                assert_eq!(is_valid, verify_directly());
                is_valid
            }
        }
    }
}

#[cfg(feature = "jsonwebtoken-aws-lc")]
fn verify_with_provider(
    alg: Algorithm,
    key: &DecodingKey,
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    // This verifier is not `Send` and only copies the key bytes, so it isn't worth caching.
    let verifier = (jsonwebtoken::crypto::aws_lc::DEFAULT_PROVIDER.verifier_factory)(&alg, key);
    Some(verifier.is_ok_and(|verifier| verifier.verify(message, &signature.to_vec()).is_ok()))
}

#[cfg(not(feature = "jsonwebtoken-aws-lc"))]
fn verify_with_provider(_: Algorithm, _: &DecodingKey, _: &[u8], _: &[u8]) -> Option<bool> {
    None
}

/// Validates the key up front, because `jsonwebtoken` accepts any bytes and fails only on use.
fn validate_curve_key(
    alg: &'static dyn VerificationAlgorithm,
    bytes: &[u8],
    decoding_key: fn(&[u8]) -> DecodingKey,
) -> Result<PublicKey, JwkError> {
    let parsed = ParsedPublicKey::new(alg, bytes).map_err(|_| JwkError::Parameters)?;
    Ok(PublicKey::Curve(parsed, decoding_key(bytes)))
}

/// Parses an EC key as an uncompressed point (SEC 1 section 2.3.3).
fn parse_ec_key(
    alg: &'static dyn VerificationAlgorithm,
    key: &EllipticCurveKeyParameters,
    coordinate_bytes: usize,
) -> Result<PublicKey, JwkError> {
    let x = decode(&key.x)?;
    let y = decode(&key.y)?;
    if [&x, &y]
        .into_iter()
        .any(|coordinate| coordinate.len() != coordinate_bytes)
    {
        return Err(JwkError::Parameters);
    }
    validate_curve_key(alg, &[&[4][..], &x, &y].concat(), DecodingKey::from_ec_der)
}

/// Requires an odd modulus of 2048 to 8192 bits, an odd exponent above 1, and no leading zeros (RFC
/// 7518 section 6.3.1).
fn parse_rsa_key(
    alg: &'static RsaParameters,
    key: &RSAKeyParameters,
) -> Result<PublicKey, JwkError> {
    let n = decode(&key.n)?;
    let e = decode(&key.e)?;
    let long_enough = n.len() > MODULUS_MIN_BYTES || (n.len() == MODULUS_MIN_BYTES && n[0] >= 0x80);
    let is_valid_component = |number: &[u8], bytes_max| {
        !matches!(number, [] | [0, ..] | [1])
            && number.len() <= bytes_max
            && number[number.len() - 1] % 2 == 1
    };
    if !long_enough
        || !is_valid_component(&n, SIGNATURE_MAX_BYTES)
        || !is_valid_component(&e, EXPONENT_MAX_BYTES)
    {
        return Err(JwkError::Parameters);
    }
    RsaPublicKeyComponents { n, e }
        .to_parsed_public_key(alg)
        .map(PublicKey::Rsa)
        .map_err(|_| JwkError::Parameters)
}

fn decode(text: &str) -> Result<Vec<u8>, JwkError> {
    URL_SAFE_NO_PAD
        .decode(text)
        .map_err(|_| JwkError::Parameters)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse_key(jwk: Value) -> Result<VerifyingKey, JwkError> {
        VerifyingKey::from_jwk(&serde_json::from_value(jwk).expect("a JWK"))
    }

    fn with_field(mut jwk: Value, name: &str, value: Value) -> Value {
        jwk[name] = value;
        jwk
    }

    /// The public key of RFC 7515 appendix A.3.
    fn ec_jwk() -> Value {
        json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"})
    }

    /// The public key of RFC 8037 appendix A.2.
    fn ed25519_jwk() -> Value {
        json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"})
    }

    fn rsa_jwk() -> Value {
        custom_rsa_jwk(&[0xff; 256], &[1, 0, 1])
    }

    fn custom_rsa_jwk(n: &[u8], e: &[u8]) -> Value {
        json!({"kty": "RSA", "alg": "RS256", "n": URL_SAFE_NO_PAD.encode(n), "e": URL_SAFE_NO_PAD.encode(e)})
    }

    const RFC_7515_A_3: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.\
        DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
    const RFC_8037_A_4: &str = "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc.\
        hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";

    #[test]
    fn rfc_examples_verify_only_with_their_keys() {
        let check = |jwk: Value, jws| {
            self::parse_key(jwk)
                .unwrap()
                .check(&Jws::parse(jws).unwrap())
        };
        assert_eq!(check(ec_jwk(), RFC_7515_A_3), Ok(()));
        assert_eq!(check(ed25519_jwk(), RFC_8037_A_4), Ok(()));
        assert_eq!(check(ec_jwk(), RFC_8037_A_4), Err(JwsError::Alg));
        assert_eq!(
            check(rsa_jwk(), RFC_7515_A_3),
            Err(JwsError::Alg),
            "an ES256 token under an RSA key"
        );
    }

    #[test]
    fn key_must_match_its_declared_use() {
        assert!(
            parse_key(ec_jwk()).is_ok()
                && parse_key(ed25519_jwk()).is_ok()
                && parse_key(rsa_jwk()).is_ok()
        );
        assert!(parse_key(with_field(ec_jwk(), "use", json!("sig"))).is_ok());
        assert!(parse_key(with_field(ec_jwk(), "key_ops", json!(["verify"]))).is_ok());
        let table = [
            (with_field(ec_jwk(), "use", json!("enc")), JwkError::Use),
            (with_field(ec_jwk(), "use", json!("other")), JwkError::Use),
            (
                with_field(ec_jwk(), "key_ops", json!(["encrypt"])),
                JwkError::Use,
            ),
            (with_field(ec_jwk(), "key_ops", json!([])), JwkError::Use),
            (with_field(ec_jwk(), "alg", Value::Null), JwkError::Alg),
            (with_field(ec_jwk(), "alg", json!("ES521")), JwkError::Alg),
            (with_field(ec_jwk(), "alg", json!("ES384")), JwkError::Alg),
            (with_field(ec_jwk(), "alg", json!("RS256")), JwkError::Alg),
            (with_field(ec_jwk(), "alg", json!("HS256")), JwkError::Alg),
            (with_field(ec_jwk(), "alg", json!("EdDSA")), JwkError::Alg),
            (with_field(ec_jwk(), "crv", json!("P-384")), JwkError::Alg),
            (with_field(rsa_jwk(), "alg", json!("ES256")), JwkError::Alg),
            (with_field(rsa_jwk(), "alg", json!("HS256")), JwkError::Alg),
            (with_field(rsa_jwk(), "alg", json!("RSA1_5")), JwkError::Alg),
            (
                with_field(ed25519_jwk(), "alg", json!("ES256")),
                JwkError::Alg,
            ),
            (with_field(ec_jwk(), "x", json!("?")), JwkError::Parameters),
            (
                with_field(
                    ec_jwk(),
                    "x",
                    json!("11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"),
                ),
                JwkError::Parameters,
            ),
            (with_field(ec_jwk(), "y", json!("")), JwkError::Parameters),
            (
                with_field(
                    ed25519_jwk(),
                    "x",
                    json!("11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcH"),
                ),
                JwkError::Parameters,
            ),
            (
                with_field(rsa_jwk(), "n", json!("AQAB=")),
                JwkError::Parameters,
            ),
            (
                custom_rsa_jwk(&[0xff; 255], &[1, 0, 1]),
                JwkError::Parameters,
            ),
            (
                custom_rsa_jwk(&[&[0x7f][..], &[0xff; 255]].concat(), &[1, 0, 1]),
                JwkError::Parameters,
            ),
            (
                custom_rsa_jwk(&[&[0][..], &[0xff; 256]].concat(), &[1, 0, 1]),
                JwkError::Parameters,
            ),
            (custom_rsa_jwk(&[0xff; 256], &[1]), JwkError::Parameters),
            (custom_rsa_jwk(&[0xff; 256], &[]), JwkError::Parameters),
            (
                custom_rsa_jwk(&[0xff; 256], &[1, 0, 0]),
                JwkError::Parameters,
            ),
            (
                custom_rsa_jwk(&[0xff; 256], &[0, 1, 0, 1]),
                JwkError::Parameters,
            ),
        ];
        for (jwk, expected) in table {
            assert_eq!(parse_key(jwk.clone()).unwrap_err(), expected, "{jwk}");
        }
    }
}
