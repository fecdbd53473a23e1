//! The history model: what clients requested and observed.
//!
//! Sessions, users, signing keys, and stored keys are identified by numbers. A session or saved
//! value uses the number of the call that tried to create it.

use crate::probes::Probes;
use std::fmt;

/// The index of a call in the history.
pub type CallNumber = usize;

/// A timestamp from the clock that all clients share. Events with equal timestamps have no known
/// order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Time {
    /// Microseconds since an arbitrary origin.
    pub us: u64,
    /// Orders the events within one microsecond, if the recorder knows their order.
    pub step: u64,
}

impl Time {
    /// The end of a call with an unknown outcome, which may take effect at any later time.
    pub const NEVER: Self = Self {
        us: u64::MAX / 2,
        step: 0,
    };

    /// Milliseconds since the origin.
    pub fn ms(self) -> u64 {
        self.us / 1_000
    }
}

/// The node or verifier that a call was sent to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Endpoint {
    Node(u64),
    /// A verifier, identified by host and restart count. Verifiers persist nothing, so each restart
    /// creates a new one.
    Verifier(u8, u32),
}

/// The parameters for starting a session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct NewSession {
    /// `None` for an anonymous session.
    pub user: Option<u64>,
    /// The TTL, if it is short enough to elapse during a simulation.
    pub ttl_ms: Option<u64>,
    /// The session of the staff member who is impersonating the user.
    pub actor: Option<CallNumber>,
    /// The session that this login replaces.
    pub replaces: Option<CallNumber>,
    /// When the user logged in at the identity provider, in seconds.
    pub linked_at: Option<u64>,
    pub tag: Option<u64>,
    /// The log index after which the login's request began, if the login must not overtake an
    /// operation.
    pub follows: Option<u64>,
    /// The first call with the same idempotency key, which may be this one.
    pub first_attempt: Option<CallNumber>,
    /// Whether the client never learned the session ID, so that only a listing can reveal the session.
    pub is_unidentified: bool,
}

/// The sessions or JWTs that a revocation applies to.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RevokeScope {
    Session(CallNumber),
    /// All of a user's sessions, with one optional exception.
    User(u64, Option<CallNumber>),
    /// All sessions started before this time. The unit is arbitrary as long as it preserves start
    /// order.
    Before(u64),
    /// A user's sessions whose provider login was at or before the given time, in seconds.
    Linked(u64, u64),
    /// All sessions with this tag. The response has the index of the operation's first batch, and
    /// arrives after the last one.
    Tag(u64),
    /// All JWTs signed with this key.
    SigningKey(usize),
}

/// The key of a stored session, and the user who owns it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StoredKey {
    pub number: u64,
    pub user: u64,
    /// The session, if the key only ever holds one.
    pub session: Option<CallNumber>,
}

/// The properties of a JWT that determine whether it is valid.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct JwtInfo {
    pub session: CallNumber,
    /// The session version when the JWT was issued.
    pub version: u64,
    /// The signing key.
    pub key: usize,
    /// Whether the JWT is unexpired even under worst-case clock skew.
    pub is_unexpired: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    Start(NewSession),
    /// Write this call's number into a session's claims and invalidate its older JWTs.
    Change(CallNumber),
    /// The same for all sessions with this tag, as an operation.
    ChangeTag(u64),
    /// Revoke sessions or withdraw a signing key.
    Revoke(RevokeScope),
    /// Wait until the given write has taken effect everywhere.
    Confirm(CallNumber),
    /// Look up a session.
    Read {
        session: CallNumber,
        /// Whether the read uses a barrier instead of the node's lease.
        is_strict: bool,
    },
    /// List all sessions of a user, including ended ones, with a barrier.
    List(u64),
    Verify(JwtInfo),
    /// Store the number of this call under a key.
    Save(StoredKey),
    /// Delete the session stored under a key.
    Remove(StoredKey),
    /// Atomically remove the first key and save under the second.
    Move(StoredKey, StoredKey),
    /// Read the value under a key, with a barrier.
    Load(StoredKey),
    /// Increment the counter and return its new value.
    Increment,
    /// Try to acquire the lock. The response's `count` is 1 on success.
    Lock,
    /// Release the lock, unless it has changed since the node read it.
    Unlock,
    /// Any other command. It must not end a session early.
    Other(&'static str),
}

impl Request {
    /// Returns whether the request proposes a log entry.
    pub fn is_write(&self) -> bool {
        !matches!(
            self,
            Self::Confirm(_) | Self::Read { .. } | Self::List(_) | Self::Verify(_) | Self::Load(_)
        )
    }
}

/// A session record as returned by a node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct ObservedSession {
    /// The index of the log entry that started the session.
    pub rev: u64,
    /// The start time, in the same unit as [`RevokeScope::Before`].
    pub started_at: u64,
    pub version: u64,
    /// The call that last changed the session's claims.
    pub change: Option<CallNumber>,
    /// The operation that revoked the session, if any.
    pub ended_by: Option<CallNumber>,
}

/// The result of validating a session or JWT.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Verdict {
    Active,
    /// The session was revoked, or evicted by a newer one.
    Revoked,
    /// The session or its JWT has expired.
    Expired,
    NotFound,
    /// The session has changed since the JWT was issued.
    Changed,
    /// The JWT's signing key was withdrawn.
    KeyWithdrawn,
    /// The JWT is invalid or was signed with an unknown key.
    Invalid,
}

/// The outcome of a call, as observed by the client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Response {
    /// No response arrived, or the response left the write's outcome unknown.
    Unknown,
    /// The node or verifier is unavailable. A write was definitely not applied.
    Unavailable,
    Rejected,
    /// The write was applied at a known log index.
    Applied {
        index: u64,
        /// The number of sessions revoked, or the version of the stored value.
        count: u64,
        /// The session that the write started or changed.
        session: Option<ObservedSession>,
    },
    /// The write was applied, but the response has no log index, as in the Redis protocol.
    Acknowledged,
    /// An earlier call with the same idempotency key already started this session.
    Replayed(CallNumber),
    /// The write has taken effect everywhere.
    Confirmed,
    Verdict(Verdict, Option<ObservedSession>),
    /// The save whose value was read, if any. An out-of-range number means that no client saved the
    /// value.
    Value(Option<CallNumber>),
    /// The number of listed sessions whose IDs were never returned by a start request.
    Unidentified(usize),
}

/// A request and its response.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Call {
    pub number: CallNumber,
    pub endpoint: Endpoint,
    pub request: Request,
    pub response: Response,
    /// When the node or verifier began processing the request.
    pub started_at: Time,
    /// When the response arrived, or [`Time::NEVER`] if none did.
    pub ended_at: Time,
}

impl Call {
    /// Returns the log index of an acknowledged write.
    pub fn index(&self) -> Option<u64> {
        match self.response {
            Response::Applied { index, .. } => Some(index),
            _ => None,
        }
    }

    pub fn is_acknowledged(&self) -> bool {
        matches!(
            self.response,
            Response::Applied { .. } | Response::Acknowledged
        )
    }

    /// Returns whether the write was acknowledged or has an unknown outcome.
    pub fn may_be_applied(&self) -> bool {
        self.is_acknowledged() || self.response == Response::Unknown
    }

    pub(crate) fn is_strict_read(&self) -> bool {
        matches!(
            self.request,
            Request::Read {
                is_strict: true,
                ..
            }
        )
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end_ms = (self.response != Response::Unknown).then(|| self.ended_at.ms());
        write!(
            f,
            "call {} at {:?}, {} to {} ms: {:?} -> {:?}",
            self.number,
            self.endpoint,
            self.started_at.ms(),
            end_ms.map_or("?".to_owned(), |ms| ms.to_string()),
            self.request,
            self.response
        )
    }
}

/// One event of the revocation feed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct FeedEvent {
    /// The log index in the event's position, if it has one.
    pub position: Option<u64>,
    /// The data, if the event is a revocation.
    pub revocation: Option<String>,
    /// Describes the subscriber, node, and arrival time for violation reports.
    pub origin: String,
}

/// A node's state digest after applying the log entry at `index`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeDigest {
    pub node: u8,
    pub index: u64,
    pub digest: [u8; 32],
}

/// Everything that the clients observed in one run.
#[derive(Default)]
pub struct History {
    /// The longest time after a write for which a local read may still miss it.
    pub max_staleness_us: u64,
    /// Whether a response can reach the client some time after the read took effect. If so, two
    /// overlapping reads at one node may have taken effect in either order.
    pub has_response_delay: bool,
    /// Whether session lifetimes are unknown. If so, a session may expire at any time, but its expiry
    /// is as final as a revocation, and its record must never disappear.
    pub has_unknown_ttls: bool,
    /// Whether the policy lets a new session evict the user's older ones.
    pub allows_eviction: bool,
    /// The total time for which nodes' machines were suspended. A node sees a suspension as a wall
    /// clock jump, which it does not follow immediately.
    pub frozen_ms: u64,
    /// The calls, indexed by their number.
    pub calls: Vec<Call>,
    /// The feed streams of all subscribers. A `resync` begins a new stream.
    pub streams: Vec<Vec<FeedEvent>>,
    pub digests: Vec<NodeDigest>,
    /// The simulator's measurements of node internals.
    pub probes: Probes,
    step: u64,
}

impl History {
    /// Records the start of a call.
    pub fn begin(&mut self, now_ms: u64, endpoint: Endpoint, request: Request) -> CallNumber {
        let call = Call {
            number: self.calls.len(),
            endpoint,
            request,
            response: Response::Unknown,
            started_at: self.next_timestamp(now_ms),
            ended_at: Time::NEVER,
        };
        self.calls.push(call);
        call.number
    }

    /// Records the response. A write whose outcome is unknown may take effect at any later time.
    pub fn end(&mut self, now_ms: u64, call: CallNumber, response: Response) {
        if response != Response::Unknown {
            self.calls[call].ended_at = self.next_timestamp(now_ms);
            self.calls[call].response = response;
        }
    }

    fn next_timestamp(&mut self, ms: u64) -> Time {
        self.step += 1;
        Time {
            us: ms * 1_000,
            step: self.step,
        }
    }
}
