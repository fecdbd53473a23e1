//! Extracts an OAuth client's API key from a bearer token, Basic authentication, or the form (RFC
//! 6749, section 2.3.1).

use super::call::Call;
use crate::format::form::Form;
use crate::format::header::single_header;
use crate::format::percent::percent_decode;
use actix_web::http::header::AUTHORIZATION;
use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use curfew_crypto::tokens;
use curfew_model::domain::SecretHash;
use curfew_service::error::{Kind, Problem};

/// Padding is optional, because some clients leave it out.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The API key that a client sent.
pub(crate) struct ClientApiKey {
    pub(crate) hash: SecretHash,
    /// The client IDs sent with the key. If there are any, one must match the key's name or ID.
    pub(crate) client_ids: Vec<String>,
}

/// Extracts the API key from a request.
///
/// `is_known` returns whether this node has a key with the given hash.
pub(super) async fn extract_api_key(
    call: &mut Call,
    is_known: impl Fn(&SecretHash) -> bool,
) -> Result<ClientApiKey, Problem> {
    let form = call.form().await?;
    let header = single_header(call.headers(), &AUTHORIZATION)?;
    let candidates = match (header, form.get("client_secret")) {
        (Some(_), Some(_)) => {
            return Err(Problem::new(
                Kind::InvalidRequest,
                "the API key is in both the Authorization header and the form; send it only once",
            ));
        }
        (Some(header), None) => parse_authorization(header)?,
        (None, Some(secret)) => vec![(form.get("client_id").map(str::to_owned), secret.to_owned())],
        (None, None) => return Err(missing_credentials()),
    };
    Ok(select_candidate(candidates, &form, is_known))
}

fn missing_credentials() -> Problem {
    Problem::new(
        Kind::ApiKeyMissing,
        "send an API key as Authorization: Bearer, as Authorization: Basic with its name, or as client_id and client_secret in the form",
    )
}

/// Returns the possible interpretations of an `Authorization` header. The standard requires
/// form-encoding Basic credentials, but not all clients comply.
fn parse_authorization(header: &str) -> Result<Vec<(Option<String>, String)>, Problem> {
    let (scheme, credentials) = header.split_once(' ').ok_or_else(missing_credentials)?;
    let credentials = credentials.trim_start_matches(' ');
    if scheme.eq_ignore_ascii_case("bearer") {
        return Ok(vec![(None, credentials.to_owned())]);
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return Err(missing_credentials());
    }
    let malformed = || {
        Problem::new(
            Kind::InvalidRequest,
            "Authorization: Basic must contain the API key's name, a colon, and the key, encoded in base64",
        )
    };
    let pair = BASE64
        .decode(credentials)
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(malformed)?;
    let (id, secret) = pair.split_once(':').ok_or_else(malformed)?;
    let non_empty = |id: String| Some(id).filter(|id| !id.is_empty());
    let mut candidates = vec![(non_empty(id.to_owned()), secret.to_owned())];
    // An API key's name may contain a colon, but its secret can't.
    if let Some((id, secret)) = pair.rsplit_once(':').filter(|(_, last)| *last != secret) {
        candidates.push((non_empty(id.to_owned()), secret.to_owned()));
    }
    if let (Some(id), Some(secret)) = (percent_decode(id, true), percent_decode(secret, true)) {
        candidates.push((non_empty(id), secret));
    }
    Ok(candidates)
}

/// Selects the candidate whose key this node knows. Falls back to the last candidate, which
/// admission looks up again after a barrier.
fn select_candidate(
    candidates: Vec<(Option<String>, String)>,
    form: &Form,
    is_known: impl Fn(&SecretHash) -> bool,
) -> ClientApiKey {
    let form_client_id = form.get("client_id").map(str::to_owned);
    let candidates: Vec<_> = candidates
        .into_iter()
        .map(|(id, secret)| {
            (
                id.or_else(|| form_client_id.clone()),
                tokens::hash_api_key(&secret),
            )
        })
        .collect();
    let hash = candidates
        .iter()
        .map(|candidate| candidate.1)
        .find(|hash| is_known(hash))
        .unwrap_or_else(|| {
            candidates
                .last()
                .expect("there is at least one candidate")
                .1
        });
    ClientApiKey {
        hash,
        client_ids: candidates
            .into_iter()
            .filter(|candidate| candidate.1 == hash)
            .filter_map(|candidate| candidate.0)
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(header: &str) -> Result<Vec<(Option<String>, String)>, Kind> {
        parse_authorization(header).map_err(|problem| problem.kind())
    }

    #[test]
    fn basic_auth_is_parsed_with_or_without_form_encoding() {
        let basic = |pair: &str| parse(&format!("Basic {}", BASE64.encode(pair))).expect("a pair");
        let pair = |id: &str, secret: &str| (Some(id.to_owned()), secret.to_owned());
        assert_eq!(
            basic("shop:cfk_a-b"),
            [pair("shop", "cfk_a-b"), pair("shop", "cfk_a-b")]
        );
        assert_eq!(
            basic("my%20shop:cfk%5Fa%2Db"),
            [pair("my%20shop", "cfk%5Fa%2Db"), pair("my shop", "cfk_a-b")]
        );
        assert_eq!(
            basic("50%:k"),
            [pair("50%", "k")],
            "invalid percent-encoding"
        );
        assert!(basic("my:shop:cfk_a").contains(&pair("my:shop", "cfk_a")));
        assert_eq!(basic(":k")[0], (None, "k".to_owned()));
        assert_eq!(
            parse("basic c2hvcDpr").expect("without padding")[0],
            pair("shop", "k")
        );
        assert_eq!(parse("bearer  k"), Ok(vec![(None, "k".to_owned())]));
    }

    #[test]
    fn malformed_authorization_is_rejected() {
        assert_eq!(
            (parse("Digest x"), parse("Basic")),
            (Err(Kind::ApiKeyMissing), Err(Kind::ApiKeyMissing))
        );
        assert_eq!(
            (parse("Basic ***"), parse("Basic a2V5")),
            (Err(Kind::InvalidRequest), Err(Kind::InvalidRequest))
        );
    }
}
