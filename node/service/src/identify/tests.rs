//! Tests of API key validation.

use super::*;
use crate::scope::{ApiScope, ApiScopes};
use curfew_model::domain::{ApiKeyId, PreviousApiKey};

const KEY: &str = "a-root-key-of-at-least-32-characters";

#[test]
fn cluster_root_key_replaces_the_nodes_own() {
    let (root, other) = (
        tokens::hash_key(KEY),
        tokens::hash_key("another-root-key-of-32-characters!!"),
    );
    let identify = |cluster_root, own_root| {
        let known = ApiKeyLookup {
            cluster_root,
            own_root,
            api_key: None,
        };
        known
            .identify(&root, Timestamp(0))
            .map_err(|p| (p.kind(), p.detail().to_owned()))
    };
    let caller = Caller {
        presented: Some(root),
        ..Caller::ROOT
    };
    assert_eq!(identify(Some(root), None), Ok(caller.clone()));
    assert_eq!(
        identify(None, Some(root)),
        Ok(caller),
        "until the cluster forms, the node's own key opens it"
    );
    assert_eq!(
        identify(None, None).expect_err("unformed").0,
        Kind::NotFormed
    );
    assert_eq!(
        identify(None, Some(other)).expect_err("unformed").0,
        Kind::NotFormed,
        "it may be a key of the cluster that is to come"
    );
    for (cluster_root, own_root) in [
        (Some(other), None),
        (Some(other), Some(root)),
        (Some(other), Some(other)),
    ] {
        let (kind, detail) = identify(cluster_root, own_root).expect_err("another key");
        assert!(
            kind == Kind::ApiKeyInvalid
                && detail.contains("curfew api-keys reset-root")
                && !detail.contains(KEY)
        );
    }
}

#[test]
fn expired_and_replaced_keys_are_refused() {
    let hash = |text: &str| tokens::hash_key(text);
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
        }),
        created_at: Timestamp(500),
        rotated_at: Some(Timestamp(1_000)),
        expires_at: Some(Timestamp(9_000)),
        last_used_at: None,
        created_by: "root".to_owned(),
    });
    let identify = |text: &str, now| {
        let known = ApiKeyLookup {
            cluster_root: Some(hash(KEY)),
            own_root: None,
            api_key: Some(key.clone()),
        };
        known
            .identify(&hash(text), Timestamp(now))
            .map_err(|problem| (problem.kind(), problem.detail().to_owned()))
    };
    let caller = identify("present", 8_999).expect("good");
    assert_eq!(
        (caller.name(), caller.application(), caller.identity()),
        ("billing-2026", "billing", &[7; 12][..])
    );
    assert!(
        caller.need(ApiScope::SessionsRead).is_ok()
            && caller.need(ApiScope::SessionsWrite).is_err()
    );
    assert_eq!(
        identify("previous", 1_999).expect("good yet").name(),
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
            && Caller::NOBODY.identity() != Caller::ROOT.identity()
    );
}

#[test]
fn error_names_the_missing_scope() {
    let caller = Caller {
        scopes: ApiScopes::ALL.without(ApiScope::SessionsWrite),
        ..Caller::ROOT
    };
    assert!(caller.need(ApiScope::SessionsRead).is_ok());
    let problem = caller.need(ApiScope::SessionsWrite).expect_err("lacking");
    assert!(
        problem.kind() == Kind::InsufficientScope && problem.detail().contains("sessions:write")
    );
}
