//! Identity providers: an OpenID provider logs a user in and later reports the logout.
//!
//! Logouts are matched to logins ([`ProviderLink`]) by [`Subject`], and ordered by the provider's
//! timestamps instead of by arrival. A replayed logout therefore cannot revoke a newer login, and a
//! delayed login cannot escape a logout.

use super::{LogIndex, Timestamp};
use crate::codec::Since;
use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

/// The allowed skew between a provider's clock and cluster time.
pub const PROVIDER_LEEWAY_MS: u64 = 60_000;
/// The maximum age of an ID token that can start a session over HTTP. The cluster retains every
/// logout that could apply to such a token.
pub const ID_TOKEN_AGE_MAX_MS: u64 = 3_600_000;

/// A client registration at an OpenID provider. Its logins belong to one application.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Provider {
    /// Identifies the provider in URLs.
    pub name: String,
    /// The `iss` claim of the provider's tokens.
    pub issuer: String,
    /// The `aud` claim of the provider's tokens.
    pub client_id: String,
    pub application: String,
    /// Whether the `sub` claim is the application's user ID.
    pub sub_is_user: bool,
    /// Additional paths at which to look for the ID token in session data.
    pub id_token_fields: Vec<String>,
    /// The provider's Shared Signals stream, if any.
    pub signals: Option<SignalStream>,
    /// The name of the API key that added the provider.
    pub created_by: String,
    #[serde(with = "Since::<22>")]
    pub urls: ProviderUrls,
    /// The maximum lifetime of a linked session, measured from its start.
    #[serde(with = "Since::<23>")]
    pub max_session_lifetime_ms: Option<u64>,
}

/// Overrides for the URLs that a provider and the cluster use to reach each other.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct ProviderUrls {
    /// The provider's metadata URL. By default, it is derived from the issuer.
    pub metadata: Option<String>,
    /// The provider's JWKS URL. By default, it is read from the metadata.
    pub keys: Option<String>,
    /// The URL at which the provider reaches the cluster. Defaults to the cluster's issuer.
    pub cluster: Option<String>,
}

/// The last reported status of a Shared Signals stream.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct StreamStatus {
    /// The `iat` claim of the token that reported the status.
    pub issued_at: Timestamp,
    /// Whether the provider has paused or disabled the stream.
    pub is_stopped: bool,
}

/// The configuration of a provider's Shared Signals stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SignalStream {
    /// The expected `iss` claim of Security Event Tokens.
    pub issuer: String,
    /// The expected `aud` claim of Security Event Tokens.
    pub audience: String,
    /// Whether the provider also sends back-channel logout tokens, which are delivered
    /// independently of this stream.
    #[serde(with = "Since::<22>")]
    pub has_back_channel: bool,
}

/// A hash that identifies a client, user, or session at a provider.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Subject(pub [u8; 16]);

/// Associates a session with a login at an identity provider.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProviderLink {
    /// See [`Provider::client_subject`].
    pub client: Subject,
    /// Derived from the `sub` claim.
    pub user: Subject,
    /// Derived from the `sid` claim. All of a user's logins without a `sid` share one value.
    pub session: Subject,
    pub has_sid: bool,
    /// The `iat` claim of the ID token.
    pub issued_at: Timestamp,
}

impl ProviderLink {
    /// Returns the provider's user and session identifiers. A logout for either one revokes the
    /// linked session.
    pub fn subjects(&self) -> [Subject; 2] {
        [self.user, self.session]
    }

    /// Combines a session's existing link with the link found in newly written data.
    pub fn merge_optional(old: Option<Self>, new: Option<Self>) -> Option<Self> {
        old.zip(new)
            .map(|(old, new)| old.merge(new))
            .or(old)
            .or(new)
    }

    /// Returns the link to use after the application stores another ID token. If the token belongs
    /// to the same login, the earliest `iat` is kept so that a logout in transit still applies. A
    /// refreshed token may omit `sid`.
    pub fn merge(self, new: Self) -> Self {
        if new.user != self.user || new.has_sid && new.session != self.session {
            return new;
        }
        Self {
            issued_at: self.issued_at.min(new.issued_at),
            ..self
        }
    }
}

impl Provider {
    /// Returns a hash of the issuer, client ID, and application. Links use this hash so that they
    /// stay valid if the provider is removed and added again.
    pub fn client_subject(&self) -> Subject {
        self.subject("client", "")
    }

    /// Builds a link from the claims of an ID token.
    pub fn link(&self, sub: &str, sid: Option<&str>, issued_at: Timestamp) -> ProviderLink {
        ProviderLink {
            client: self.client_subject(),
            user: self.subject("sub", sub),
            session: match sid {
                Some(sid) => self.session_subject(sid),
                None => self.subject("no sid", sub),
            },
            has_sid: sid.is_some(),
            // Logout token timestamps have a resolution of one second.
            issued_at: Timestamp(issued_at.unix_seconds() * 1000),
        }
    }

    /// Returns the subjects that a logout covers. A logout with a `sid` also covers the user's
    /// logins without a `sid`, because it could refer to any of them.
    pub fn logout_subjects(&self, sub: Option<&str>, sid: Option<&str>) -> Vec<Subject> {
        let user_kind = if sid.is_some() { "no sid" } else { "sub" };
        let session = sid.map(|sid| self.session_subject(sid));
        let user = sub.map(|sub| self.subject(user_kind, sub));
        session.into_iter().chain(user).collect()
    }

    pub fn session_subject(&self, sid: &str) -> Subject {
        self.subject("sid", sid)
    }

    fn subject(&self, kind: &str, id: &str) -> Subject {
        let mut hash = Context::new(&SHA256);
        for part in [&*self.issuer, &self.client_id, &self.application, kind, id] {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part.as_bytes());
        }
        let hash = hash.finish();
        Subject(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"))
    }
}

/// A logout that a provider has reported.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProviderLogout {
    /// The index of the entry that added the provider.
    pub provider: LogIndex,
    pub subjects: Vec<Subject>,
    /// The logout applies to logins up to this time, as measured by the provider's clock.
    pub issued_at: Timestamp,
    /// Sessions to revoke even though they have no provider link.
    pub unlinked: Option<UnlinkedSessions>,
    /// The reason to store in the revoked sessions.
    pub reason: String,
    /// The hashed `sid` claim, which identifies the session at the provider. Some providers
    /// backdate their logouts, so [`PROVIDER_LEEWAY_MS`] is added to `issued_at` when matching
    /// existing logins by `sid`.
    #[serde(with = "Since::<22>")]
    pub sid: Option<Subject>,
    /// Whether the logout came from a Shared Signals event rather than a logout token.
    #[serde(with = "Since::<22>")]
    pub is_signal: bool,
}

/// Selects a user's sessions that have no provider link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnlinkedSessions {
    pub application: String,
    pub user_id: String,
    /// Matches only sessions that started at or before this time.
    pub started_at_max: Timestamp,
}

/// The most recent success and failure in communicating with a provider or webhook receiver.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct AttemptHistory {
    pub succeeded_at: Option<Timestamp>,
    /// The time and error message of the last failure.
    pub last_failure: Option<(Timestamp, String)>,
    /// Whether the most recent attempt failed.
    pub is_failing: bool,
}

impl AttemptHistory {
    /// Records a failure if `error` is set, and a success otherwise.
    pub fn record(&mut self, at: Timestamp, error: Option<String>) {
        self.is_failing = error.is_some();
        match error {
            Some(error) => self.last_failure = Some((at, error)),
            None => self.succeeded_at = Some(at),
        }
    }
}
