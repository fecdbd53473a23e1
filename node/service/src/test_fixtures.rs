//! A session fixture shared with the `curfew-http` tests.

use curfew_model::domain::{Factor, Session, SessionId, Timestamp, TokenHash};

/// Returns a session that started at 1 s, with a one-hour lifetime and a ten-minute idle timeout.
pub(crate) fn session() -> Session {
    Session {
        id: SessionId([1; 16]),
        rev: 7,
        user_id: Some("user-123".to_owned()),
        token: TokenHash([2; 32]),
        client_id: "root".to_owned(),
        started_at: Timestamp(1_000),
        last_seen_at: Timestamp(2_000),
        expires_at: Timestamp(3_601_000),
        idle_timeout_ms: Some(600_000),
        attributes: r#"{"ip_address":"203.0.113.9"}"#.to_owned(),
        claims: r#"{"role":"admin"}"#.to_owned(),
        factors: vec![Factor {
            method: "pwd".to_owned(),
            at: Timestamp(500),
        }],
        audience: vec!["billing".to_owned()],
        version: 1,
        ended: None,
        stored_key: None,
        changed_at: 0,
        actor: None,
        rotation: None,
        replaced_tokens: Vec::new(),
        max_age_at: None,
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        limits: Default::default(),
        token_replaced_at: 0,
    }
}
