//! Identity providers: an OpenID provider logs a user in and later reports the logout.
//!
//! A logout matches a [`Link`] by [`Subject`]. The two are ordered by the provider's own
//! timestamps, so a replayed logout does not revoke a later login, and a logout does revoke an
//! earlier login that reaches Curfew after it.

use super::{LogIndex, Timestamp};
use crate::codec::Since;
use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

/// How far the clock of a provider may differ from cluster time, milliseconds.
pub const PROVIDER_LEEWAY_MS: u64 = 60_000;
/// The oldest ID token that starts a session over HTTP, milliseconds. The cluster remembers each
/// logout that can cover such a token.
pub const ID_TOKEN_AGE_MAX_MS: u64 = 3_600_000;

/// One client of an OpenID provider, whose logins are sessions of one application.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Provider {
    /// The name in its URLs.
    pub name: String,
    /// `iss` of its tokens.
    pub issuer: String,
    /// `aud` of its tokens.
    pub client_id: String,
    /// The `client_id` of the sessions.
    pub application: String,
    /// Whether `sub` is the user id in the application.
    pub sub_is_user: bool,
    /// Where stored values have the ID token, besides the usual places.
    pub id_token_fields: Vec<String>,
    /// Its stream of Shared Signals, if it has one.
    pub signals: Option<SignalStream>,
    /// The name of the API key that added it.
    pub created_by: String,
    /// The URLs that an operator has named.
    #[serde(with = "Since::<22>")]
    pub urls: ProviderUrls,
    /// The maximum lifetime of a linked session, measured from its start.
    #[serde(with = "Since::<23>")]
    pub max_session_lifetime_ms: Option<u64>,
}

/// The URLs between a provider and the cluster, where they are not the usual ones.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct ProviderUrls {
    /// Where the nodes read its metadata. Usually that is below its issuer.
    pub metadata: Option<String>,
    /// Where they read its keys. Usually the metadata says that.
    pub keys: Option<String>,
    /// Where it reaches the cluster. Usually that is the cluster's issuer.
    pub cluster: Option<String>,
}

/// What a stream of signals has last said about itself.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct StreamStatus {
    /// `iat` of that token.
    pub issued_at: Timestamp,
    /// Whether the provider has paused or disabled the stream.
    pub is_stopped: bool,
}

/// What the Security Event Tokens of a provider have.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SignalStream {
    /// `iss`.
    pub issuer: String,
    /// `aud`.
    pub audience: String,
    /// Whether the provider also sends logout tokens. A signal then does not show that these arrive.
    #[serde(with = "Since::<22>")]
    pub has_back_channel: bool,
}

/// The hash of a user or a session at a provider.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Subject(pub [u8; 16]);

/// Ties a session to a login at a provider.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Link {
    /// [`Provider::client`].
    pub client: Subject,
    /// Stands for `sub`.
    pub user: Subject,
    /// Stands for `sid`, or else for all logins of the user that have none.
    pub session: Subject,
    /// Whether the ID token had a `sid`.
    pub has_sid: bool,
    /// `iat` of the ID token.
    pub issued_at: Timestamp,
}

impl Link {
    /// The subjects whose logout ends the session.
    #[must_use]
    pub fn subjects(&self) -> [Subject; 2] {
        [self.user, self.session]
    }

    /// The link of a session that had `old`, after a write whose value has `new`.
    #[must_use]
    pub fn after_write(old: Option<Self>, new: Option<Self>) -> Option<Self> {
        old.zip(new)
            .map(|(old, new)| old.replaced_by(new))
            .or(old)
            .or(new)
    }

    /// The link after the application has stored another ID token. A renewed token must not hide the
    /// login from a logout that is on its way, so it keeps the earliest time. It may lack the `sid`.
    #[must_use]
    pub fn replaced_by(self, new: Self) -> Self {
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
    /// Stands for the issuer, the client id and the application. So links outlast a provider that an
    /// operator removes and adds again.
    #[must_use]
    pub fn client(&self) -> Subject {
        self.subject("client", "")
    }

    /// The link for the claims of an ID token.
    #[must_use]
    pub fn link(&self, sub: &str, sid: Option<&str>, issued_at: Timestamp) -> Link {
        Link {
            client: self.client(),
            user: self.subject("sub", sub),
            session: match sid {
                Some(sid) => self.session(sid),
                None => self.subject("no sid", sub),
            },
            has_sid: sid.is_some(),
            // Logout tokens have whole seconds.
            issued_at: Timestamp(issued_at.unix_seconds() * 1000),
        }
    }

    /// What a logout ends. One with a `sid` also ends the logins of `sub` that have no `sid`: any of
    /// them may be the one that is meant.
    #[must_use]
    pub fn logged_out(&self, sub: Option<&str>, sid: Option<&str>) -> Vec<Subject> {
        let of_user = if sid.is_some() { "no sid" } else { "sub" };
        let session = sid.map(|sid| self.session(sid));
        let user = sub.map(|sub| self.subject(of_user, sub));
        session.into_iter().chain(user).collect()
    }

    /// Stands for a `sid`.
    #[must_use]
    pub fn session(&self, sid: &str) -> Subject {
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
    /// What it ends.
    pub subjects: Vec<Subject>,
    /// It ends the links up to this time of the provider.
    pub issued_at: Timestamp,
    /// The sessions without a link that it ends too.
    pub unlinked: Option<UnlinkedSessions>,
    /// The reason in the records of the sessions.
    pub reason: String,
    /// The subject for its `sid`. Some providers date a logout back. So it also ends the logins of this
    /// subject that are linked already, and younger by at most [`PROVIDER_LEEWAY_MS`].
    #[serde(with = "Since::<22>")]
    pub sid: Option<Subject>,
    /// Whether a signal has reported it, and no logout token.
    #[serde(with = "Since::<22>")]
    pub is_signal: bool,
}

/// The sessions of a user that have no link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnlinkedSessions {
    /// Their `client_id`.
    pub application: String,
    /// Their user.
    pub user_id: String,
    /// Only those that have started up to this time.
    pub started_by: Timestamp,
}

/// When the exchange with a provider or the receiver of a webhook last worked, and last failed.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Attempts {
    /// The last success.
    pub succeeded_at: Option<Timestamp>,
    /// The last failure, with its cause.
    pub failed: Option<(Timestamp, String)>,
    /// Whether the failure is the later one.
    pub is_failing: bool,
}

impl Attempts {
    /// Records a success, or with `error` a failure.
    pub fn note(&mut self, at: Timestamp, error: Option<String>) {
        self.is_failing = error.is_some();
        match error {
            Some(error) => self.failed = Some((at, error)),
            None => self.succeeded_at = Some(at),
        }
    }
}
