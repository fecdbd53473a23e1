//! Encodes feed messages as Server-Sent Events. Each revocation is a flat JSON object, regardless
//! of its scope.

use super::freshness::FreshnessFields;
use bytes::Bytes;
use curfew_model::domain::{
    ClusterId, LogIndex, Position, Revocation, RevocationEntry, RevocationScope, SessionId,
    Timestamp, UserGroup,
};
use curfew_model::serde_string::AsText;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::ser::SerializeSeq;
use serde::{Deserialize, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};

/// The client's reconnect delay, sent in the `retry:` field.
const RETRY_MS: u64 = 1_000;

/// An encoded message. Its `id:` line comes first, so that the same bytes can be sent without it.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    bytes: Bytes,
    id_len: usize,
}

impl Frame {
    pub(crate) fn with_id(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Returns the message without its ID, so that it does not rewind a client that is already past
    /// that position.
    pub(crate) fn without_id(&self) -> Bytes {
        self.bytes.slice(self.id_len..)
    }

    fn new(id: Option<Position>, event: &str, data: &impl Serialize) -> Self {
        let mut text = String::new();
        if let Some(id) = id {
            push_fmt(&mut text, format_args!("id: {id}\n"));
        }
        let id_len = text.len();
        let data = serde_json::to_string(data).expect("feed payloads always serialize");
        push_fmt(&mut text, format_args!("event: {event}\ndata: {data}\n\n"));
        Self {
            bytes: text.into(),
            id_len,
        }
    }
}

fn push_fmt(text: &mut String, args: std::fmt::Arguments<'_>) {
    text.write_fmt(args)
        .expect("writing to a string does not fail");
}

/// Encodes an event for a stream that is not part of the feed.
pub fn encode_event(name: &str, data: &impl Serialize) -> Bytes {
    Frame::new(None, name, data).with_id()
}

/// The payload of `hello`, the first event on every stream.
#[derive(Serialize)]
pub(crate) struct HelloData<'a> {
    pub(crate) subscriber: &'a str,
    pub(crate) cluster: AsText<ClusterId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) nonce: Option<&'a str>,
    pub(crate) heartbeat_ms: u64,
    #[serde(flatten)]
    pub(crate) freshness_fields: FreshnessFields,
}

/// Encodes the `hello` event and the reconnect delay. `id` must be `None` if a `resync` follows.
/// Otherwise, a client that disconnects between the two events would resume from the new position
/// and skip revocations.
pub(crate) fn hello(id: Option<LogIndex>, hello: &HelloData<'_>) -> Bytes {
    let id = id.map(|index| Position {
        cluster: hello.cluster.0,
        index,
    });
    let frame = Frame::new(id, "hello", hello).with_id();
    [format!("retry: {RETRY_MS}\n").as_bytes(), &frame]
        .concat()
        .into()
}

/// The payload of a `revocation` event.
#[derive(Serialize, Deserialize)]
pub struct RevocationData<Revocations> {
    pub index: LogIndex,
    /// The log entry's revocations, each a [`RevocationView`].
    pub revocations: Revocations,
}

/// Encodes a log entry's revocations as one event.
fn revocation(cluster: ClusterId, entry: &RevocationEntry) -> Frame {
    let index = entry.index;
    Frame::new(
        Some(Position { cluster, index }),
        "revocation",
        &RevocationData {
            index,
            revocations: EntryRevocations(entry),
        },
    )
}

/// The encoded frames for one log entry, shared by all subscribers. Each application's redacted
/// frame is encoded on first use and cached.
#[derive(Debug)]
pub(crate) struct RevocationFrames {
    cluster: ClusterId,
    entry: Arc<RevocationEntry>,
    unredacted: OnceLock<Frame>,
    /// One frame per application. Those that the entry doesn't affect share the key `None`.
    redacted: Mutex<Vec<(Option<UserGroup>, Frame)>>,
}

impl RevocationFrames {
    pub(crate) fn new(cluster: ClusterId, entry: &Arc<RevocationEntry>) -> Self {
        Self {
            cluster,
            entry: entry.clone(),
            unredacted: OnceLock::new(),
            redacted: Mutex::default(),
        }
    }

    /// Returns the frame for a subscriber restricted to `users`, or the unredacted frame if `users`
    /// is `None`.
    pub(crate) fn frame_for_users(&self, users: Option<UserGroup>) -> Bytes {
        let Some(users) = users else {
            let encode = || revocation(self.cluster, &self.entry);
            return self.unredacted.get_or_init(encode).with_id();
        };
        let cache_key = self.entry.affects(users).then_some(users);
        let mut frames = self.redacted.lock();
        if let Some((_, frame)) = frames.iter().find(|(key, _)| *key == cache_key) {
            return frame.with_id();
        }
        let frame = revocation(self.cluster, &self.entry.redact(users));
        frames.push((cache_key, frame.clone()));
        frame.with_id()
    }
}

pub(crate) fn heartbeat(cluster: ClusterId, freshness_fields: &FreshnessFields) -> Frame {
    Frame::new(
        Some(Position {
            cluster,
            index: freshness_fields.index,
        }),
        "heartbeat",
        freshness_fields,
    )
}

/// Encodes the event that announces a change to the signing key or the published keys.
pub(crate) fn keys() -> Frame {
    #[derive(Serialize)]
    struct KeysData {}
    Frame::new(None, "keys", &KeysData {})
}

/// Encodes a request to acknowledge everything up to `index`. The event has no ID, because it does
/// not advance the client's position.
pub(crate) fn confirm(index: LogIndex) -> Frame {
    #[derive(Serialize)]
    struct ConfirmData {
        index: LogIndex,
    }
    Frame::new(None, "confirm", &ConfirmData { index })
}

/// Encodes the event that moves a client to a new position when the stream cannot resume from the
/// old one. It has no ID, because the client must not change its position without handling the
/// event.
pub(crate) fn resync(cluster: ClusterId, index: LogIndex) -> Bytes {
    #[derive(Serialize)]
    struct ResyncData {
        position: AsText<Position>,
    }
    Frame::new(
        None,
        "resync",
        &ResyncData {
            position: AsText(Position { cluster, index }),
        },
    )
    .with_id()
}

/// The revocations of one entry as a JSON array.
pub(crate) struct EntryRevocations<'a>(pub(crate) &'a RevocationEntry);

impl Serialize for EntryRevocations<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut array = serializer.serialize_seq(Some(self.0.revocations.len()))?;
        for revocation in &self.0.revocations {
            array.serialize_element(&RevocationView::new(self.0, revocation))?;
        }
        array.end()
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Revocation")]
pub struct RevocationView<'a> {
    pub index: LogIndex,
    pub scope: Cow<'static, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_id: Option<AsText<SessionId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_id: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rev_below: Option<LogIndex>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub except_session_id: Option<AsText<SessionId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kid: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'a, str>>,
    pub at: AsText<Timestamp>,
    pub until: AsText<Timestamp>,
}

impl<'a> RevocationView<'a> {
    pub fn new(entry: &RevocationEntry, revocation: &'a Revocation) -> Self {
        let reason = revocation.reason.as_deref();
        let index = entry.index;
        let at = entry.at;
        let until = entry.until;
        let base = Self {
            index,
            scope: "".into(),
            session_id: None,
            user_id: None,
            application: None,
            rev_below: None,
            except_session_id: None,
            kid: None,
            reason: reason.map(Cow::from),
            at: AsText(at),
            until: AsText(until),
        };
        match &revocation.scope {
            RevocationScope::Session(scope) => Self {
                scope: "session".into(),
                session_id: Some(AsText(scope.session_id)),
                user_id: Some(Cow::Borrowed(&scope.user_id)),
                ..base
            },
            RevocationScope::User(scope) => {
                let rev_below = Some(scope.rev_below);
                let except_session_id = scope.except_session_id;
                Self {
                    scope: "user".into(),
                    user_id: Some(Cow::Borrowed(&scope.user_id)),
                    rev_below,
                    except_session_id: except_session_id.map(AsText),
                    ..base
                }
            }
            RevocationScope::All(scope) => Self {
                scope: "all".into(),
                rev_below: Some(scope.rev_below),
                ..base
            },
            RevocationScope::Application(scope) => Self {
                scope: "application".into(),
                application: Some(Cow::Borrowed(&scope.name)),
                rev_below: Some(scope.rev_below),
                ..base
            },
            RevocationScope::Key(scope) => Self {
                scope: "key".into(),
                kid: Some(Cow::Borrowed(&scope.kid)),
                ..base
            },
            RevocationScope::Change(scope) => Self {
                scope: "change".into(),
                session_id: Some(AsText(scope.session_id)),
                user_id: Some(Cow::Borrowed(&scope.user_id)),
                ..base
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::{AllScope, SessionScope, SigningKeyScope, UserScope};

    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);

    fn freshness_fields() -> FreshnessFields {
        FreshnessFields {
            index: 4711,
            fresh: true,
            staleness_ms: 3,
            max_staleness_ms: 2000,
            boot: "b".into(),
            t_ms: 9,
            now: AsText(Timestamp(1_767_261_600_000)),
        }
    }

    fn text(bytes: &Bytes) -> &str {
        std::str::from_utf8(bytes).unwrap()
    }

    #[test]
    fn heartbeat_can_be_sent_without_its_id() {
        let frame = heartbeat(CLUSTER, &freshness_fields());
        let data = r#"{"index":4711,"fresh":true,"staleness_ms":3,"max_staleness_ms":2000,"boot":"b","t_ms":9,"now":"2026-01-01T10:00:00.000Z"}"#;
        assert_eq!(
            text(&frame.with_id()),
            format!("id: 7f3ac210.4711\nevent: heartbeat\ndata: {data}\n\n")
        );
        assert_eq!(
            text(&frame.without_id()),
            format!("event: heartbeat\ndata: {data}\n\n")
        );
    }

    #[test]
    fn hello_escapes_newlines_in_nonce() {
        let hello_data = |nonce| HelloData {
            subscriber: "s",
            cluster: AsText(CLUSTER),
            nonce,
            heartbeat_ms: 250,
            freshness_fields: freshness_fields(),
        };
        let bytes = hello(Some(7), &hello_data(Some("a\n\nevent: revocation")));
        let prefix = "retry: 1000\nid: 7f3ac210.7\nevent: hello\ndata: {\"subscriber\":\"s\",\"cluster\":\"7f3ac210\",";
        assert!(text(&bytes).starts_with(&format!(
            "{prefix}\"nonce\":\"a\\n\\nevent: revocation\",\"heartbeat_ms\":250,\"index\":4711,"
        )));
        assert_eq!(text(&bytes).lines().count(), 5);
        assert!(
            text(&hello(None, &hello_data(None)))
                .starts_with("retry: 1000\nevent: hello\ndata: {\"subscriber\":\"s\",\"cluster\":\"7f3ac210\",\"heartbeat_ms\"")
        );
    }

    #[test]
    fn keys_confirm_and_resync_have_no_id() {
        assert_eq!(text(&keys().with_id()), "event: keys\ndata: {}\n\n");
        assert_eq!(
            text(&confirm(12).with_id()),
            "event: confirm\ndata: {\"index\":12}\n\n"
        );
        assert_eq!(
            text(&resync(CLUSTER, 12)),
            "event: resync\ndata: {\"position\":\"7f3ac210.12\"}\n\n"
        );
    }

    fn revocation_json(scope: RevocationScope, reason: Option<&str>) -> String {
        let revocations = vec![Revocation::new(scope, reason.map(str::to_owned))];
        let entry = Arc::new(RevocationEntry {
            index: 9,
            at: Timestamp(1_767_261_600_000),
            until: Timestamp(1_767_261_917_000),
            revocations,
        });
        serde_json::to_string(&RevocationView::new(&entry, &entry.revocations[0])).unwrap()
    }

    #[test]
    fn each_scope_serializes_only_its_own_fields() {
        const TIMES: &str = r#""at":"2026-01-01T10:00:00.000Z","until":"2026-01-01T10:05:17.000Z""#;
        let session_id = SessionId([0; 16]);
        let session = RevocationScope::Session(SessionScope {
            session_id,
            user_id: "u\"1".into(),
        });
        let session_json = r#"{"index":9,"scope":"session","session_id":"ses_AAAAAAAAAAAAAAAAAAAAAA","user_id":"u\"1","reason":"logout","#;
        assert_eq!(
            revocation_json(session, Some("logout")),
            format!("{session_json}{TIMES}}}")
        );
        let user = |except_session_id| {
            RevocationScope::User(UserScope {
                user_id: "u".into(),
                rev_below: 9,
                except_session_id,
            })
        };
        assert_eq!(
            revocation_json(user(None), None),
            format!(r#"{{"index":9,"scope":"user","user_id":"u","rev_below":9,{TIMES}}}"#)
        );
        let except_json = r#"{"index":9,"scope":"user","user_id":"u","rev_below":9,"except_session_id":"ses_AAAAAAAAAAAAAAAAAAAAAA","#;
        assert_eq!(
            revocation_json(user(Some(session_id)), None),
            format!("{except_json}{TIMES}}}")
        );
        assert_eq!(
            revocation_json(RevocationScope::All(AllScope { rev_below: 3 }), None),
            format!(r#"{{"index":9,"scope":"all","rev_below":3,{TIMES}}}"#)
        );
        assert_eq!(
            revocation_json(
                RevocationScope::Key(SigningKeyScope { kid: "k".into() }),
                None
            ),
            format!(r#"{{"index":9,"scope":"key","kid":"k",{TIMES}}}"#)
        );
    }
}
