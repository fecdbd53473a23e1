//! Tests of API key validation.

use super::*;
use crate::scope::{ApiScope, ApiScopes};
use curfew_model::domain::{ApiKeyId, PreviousApiKey};

const KEY: &str = "a-root-key-of-at-least-32-characters";

#[test]
fn cluster_root_key_overrides_configured_root_key() {
    let root = tokens::hash_api_key(KEY);
    let other_root = tokens::hash_api_key("another-root-key-of-32-characters!!");
    let identify = |cluster_root, configured_root| {
        let lookup = ApiKeyLookup {
            cluster_root,
            configured_root,
            api_key: None,
        };
        lookup
            .identify(&root, Timestamp(0))
            .map_err(|problem| (problem.kind(), problem.detail().to_owned()))
    };
    let caller = Caller {
        api_key_hash: Some(root),
        ..Caller::ROOT
    };
    assert_eq!(identify(Some(root), None), Ok(caller.clone()));
    assert_eq!(
        identify(None, Some(root)),
        Ok(caller),
        "the configured key is valid until the cluster forms"
    );
    assert_eq!(
        identify(None, None).expect_err("unformed").0,
        Kind::NotFormed
    );
    assert_eq!(
        identify(None, Some(other_root)).expect_err("unformed").0,
        Kind::NotFormed,
        "the key may become valid once the cluster forms"
    );
    for (cluster_root, configured_root) in [
        (Some(other_root), None),
        (Some(other_root), Some(root)),
        (Some(other_root), Some(other_root)),
    ] {
        let (kind, detail) = identify(cluster_root, configured_root).expect_err("wrong key");
        assert!(
            kind == Kind::ApiKeyInvalid
                && detail.contains("curfew api-keys reset-root")
                && !detail.contains(KEY)
        );
    }
}

#[test]
fn expired_and_replaced_keys_are_rejected() {
    let hash = |text: &str| tokens::hash_api_key(text);
    let key = Arc::new(ApiKey {
        index: 7,
        id: ApiKeyId([7; 12]),
        name: "billing-2026".to_owned(),
        application: "billing".to_owned(),
        scopes: ApiScopes::NONE.with(ApiScope::SessionsRead).bits(),
        hash: hash("present"),
        previous: Some(PreviousApiKey {
            hash: hash("previous"),
            until: Timestamp(2_000),
            scopes: None,
        }),
        earlier: Vec::new(),
        is_suspended: false,
        is_disabled: false,
        created_at: Timestamp(500),
        rotated_at: Some(Timestamp(1_000)),
        expires_at: Some(Timestamp(9_000)),
        last_used_at: None,
        created_by: "root".to_owned(),
    });
    let identify = |text: &str, now| {
        let lookup = ApiKeyLookup {
            cluster_root: Some(hash(KEY)),
            configured_root: None,
            api_key: Some(key.clone()),
        };
        lookup
            .identify(&hash(text), Timestamp(now))
            .map_err(|problem| (problem.kind(), problem.detail().to_owned()))
    };
    let caller = identify("present", 8_999).expect("valid");
    assert_eq!(
        (caller.name(), caller.application(), caller.identity()),
        ("billing-2026", "billing", &[7; 12][..])
    );
    assert!(
        caller.require_scope(ApiScope::SessionsRead).is_ok()
            && caller.require_scope(ApiScope::SessionsWrite).is_err()
    );
    assert_eq!(
        identify("previous", 1_999).expect("still valid").name(),
        "billing-2026"
    );
    let (kind, detail) = identify("previous", 2_000).expect_err("replaced");
    assert!(
        kind == Kind::ApiKeyInvalid && detail.contains("replaced"),
        "{detail}"
    );
    for text in ["present", "previous"] {
        let (kind, detail) = identify(text, 9_000).expect_err("expired");
        assert!(
            kind == Kind::ApiKeyInvalid && detail.contains("expired at 1970-01-01T00:00:09.000Z"),
            "{detail}"
        );
    }
}

#[test]
fn root_key_identity_differs_from_api_keys() {
    assert_eq!(
        (
            Caller::ROOT.identity(),
            Caller::ROOT.name(),
            Caller::ROOT.application()
        ),
        (&b"root"[..], "root", "root")
    );
    assert!(
        Caller::ROOT.identity().len() != ApiKeyId([0; 12]).0.len()
            && Caller::UNAUTHENTICATED.identity() != Caller::ROOT.identity()
    );
}

#[test]
fn error_includes_the_missing_scope() {
    let caller = Caller {
        scopes: ApiScopes::ALL.without(ApiScope::SessionsWrite),
        ..Caller::ROOT
    };
    assert!(caller.require_scope(ApiScope::SessionsRead).is_ok());
    let problem = caller
        .require_scope(ApiScope::SessionsWrite)
        .expect_err("missing scope");
    assert!(
        problem.kind() == Kind::InsufficientScope && problem.detail().contains("sessions:write")
    );
}
