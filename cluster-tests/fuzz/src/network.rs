//! Targets for the input that arrives over the network.

use crate::{chunk_size, seeds};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_http::types::{AuthenticateRequest, RevokeRequest, StartRequest};
use curfew_service::json::{parse_object, parse_request};
use curfew_values::{ParseStatus, Survey, inspect, inspect_quickly};
use curfew_verifier::Settings;
use curfew_verifier::clock::Clock;
use curfew_verifier::core::Core;
use curfew_verifier::feed::Tracker;
use curfew_verifier::jwt::{Expect, Jws};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::{Arc, LazyLock};

/// The time and the issuer of the verifier's test vectors.
const NOW_MS: u64 = 1_767_261_600_000;
const ISSUER: &str = "https://sessions.example.com";

/// The requests are the same however the input is split.
pub(crate) fn resp(input: &[u8]) -> bool {
    let whole = curfew_redis::describe_requests([input].into_iter());
    let split = curfew_redis::describe_requests(input.chunks(chunk_size(input)));
    assert_eq!(whole, split);
    whole.iter().any(|request| request.starts_with("Ok"))
}

/// A user is always a valid ID, and the quick inspection never disagrees with the full one.
pub(crate) fn values(input: &[u8]) -> bool {
    let paths = ["user.id if ok", "vars.user_id", "login_*.data.0"].map(str::to_owned);
    let inspection = inspect(b"session", input, &paths);
    if let Some(user) = &inspection.user {
        assert_eq!(inspection.status, ParseStatus::Parsed);
        assert!((1..=255).contains(&user.len()) && !user.contains(char::is_control));
    }
    if let Some(quick) = inspect_quickly(b"session", input, &paths) {
        assert_eq!(quick, inspection);
    }
    let mut survey = Survey::default();
    survey.add(b"session", input, true);
    for path in survey.finish().user_fields {
        assert!(curfew_values::check_path(&path).is_ok(), "{path}");
    }
    inspection.user.is_some()
}

/// Returns a JWT's parts as lines, which a fuzzer can change without knowing Base64.
pub(crate) fn decode_parts(jwt: &str) -> Vec<u8> {
    let parts = jwt
        .split('.')
        .map(|part| URL_SAFE_NO_PAD.decode(part).unwrap_or_default());
    parts.collect::<Vec<_>>().join(&b'\n')
}

/// Claims that are accepted have the same issuer and subject for an independent JSON parser. The
/// input is tried both as a JWT and as its decoded parts.
pub(crate) fn jwt(input: &[u8]) -> bool {
    let parts = input.splitn(3, |byte| *byte == b'\n');
    let encoded = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part))
        .collect::<Vec<_>>();
    let expect = Expect {
        issuer: ISSUER,
        audience: Some("billing"),
        leeway_seconds: 5,
        now_ms: NOW_MS,
        max_ttl_seconds: 3_600,
        allow_expired: false,
    };
    let check = |text: &str| {
        let jws = Jws::parse_jwt(text).ok()?;
        let claims = expect.check(jws.payload(), jws.kid().clone()).ok()?;
        let json: Value = serde_json::from_slice(jws.payload()).expect("the payload is JSON");
        assert_eq!(json["iss"], ISSUER);
        assert_eq!(json["sub"].as_str(), Some(&*claims.user_id));
        Some(())
    };
    let results = [&String::from_utf8_lossy(input), &*encoded.join(".")].map(check);
    results.iter().any(Option::is_some)
}

struct StoppedClock;

impl Clock for StoppedClock {
    fn boot_us(&self) -> u64 {
        1_000_000_000
    }

    fn wall_ms(&self) -> u64 {
        NOW_MS
    }
}

/// A verifier reaches the same position and verdicts however the stream is split.
pub(crate) fn feed(input: &[u8]) -> bool {
    static VECTOR: LazyLock<Value> = LazyLock::new(|| {
        let text = std::fs::read(seeds::path("verifier/tests/vectors/ended-several.json"));
        serde_json::from_slice(&text.expect("read the vector")).expect("the vector is JSON")
    });
    let bytes = |value: &'static Value| value.as_str().expect("a string").as_bytes();
    let follow = |chunk_bytes: usize| {
        let settings = Settings {
            issuer: Some(ISSUER.to_owned()),
            ..Settings::default()
        };
        let core = Arc::new(Core::new(settings, Arc::new(StoppedClock)));
        let mut tracker = Tracker::new(core.clone());
        tracker
            .jwks(bytes(&VECTOR["jwks"]["all"]))
            .expect("valid keys");
        tracker.asked("nonce-1");
        tracker
            .list(bytes(&VECTOR["steps"][2]["list"]))
            .expect("a valid list");
        tracker.asked("nonce-2");
        tracker.opened();
        let is_valid = input
            .chunks(chunk_bytes)
            .all(|chunk| tracker.stream(chunk).is_ok());
        let jwt = VECTOR["jwts"]["ada"].as_str().expect("a JWT");
        let outcome = format!("{:?} {:?}", tracker.position(), core.verify(jwt).err());
        (is_valid, outcome)
    };
    let whole = follow(usize::MAX);
    assert_eq!(whole, follow(chunk_size(input)));
    whole.0
}

/// The fast path for request bodies accepts only what the strict parser accepts, with the same result.
pub(crate) fn json(input: &[u8]) -> bool {
    fn agrees<T: DeserializeOwned + Serialize>(input: &[u8]) -> bool {
        let to_json = |request: T| serde_json::to_value(request).expect("the request is JSON");
        let strict = parse_object(input).and_then(|object| object.deserialize());
        let fast = parse_request(input).ok().map(to_json);
        assert_eq!(fast, strict.ok().map(to_json));
        fast.is_some()
    }
    agrees::<StartRequest>(input)
        | agrees::<AuthenticateRequest>(input)
        | agrees::<RevokeRequest>(input)
}
