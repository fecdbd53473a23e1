//! The history model: what clients requested and observed.
//!
//! Sessions, users, signing keys and stored keys are numbers here. A session has the number of the call
//! that tried to start it, and a saved value that of the call that tried to save it.

use crate::probes::Probes;
use std::fmt;

/// The place of a call in the history.
pub type CallNumber = usize;

/// A timestamp of the one clock that all clients share. If two timestamps are equal, their order is
/// unknown.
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
    #[must_use]
    pub fn ms(self) -> u64 {
        self.us / 1_000
    }
}

/// Who was asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Place {
    /// The node with this id.
    Node(u64),
    /// The verifier on this host after so many restarts. It keeps nothing, so each restart makes another one.
    Verifier(u8, u32),
}

/// A new session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct NewSession {
    /// `None`: a visitor.
    pub user: Option<u64>,
    /// Its lifetime, if that ends within a simulation.
    pub ttl_ms: Option<u64>,
    /// The session of the staff member who acts as the user.
    pub actor: Option<CallNumber>,
    /// The session that this login replaces.
    pub earlier: Option<CallNumber>,
    /// The second in which the user has logged in at the provider.
    pub linked_at: Option<u64>,
    /// The first call with the same idempotency key, which may be this one.
    pub retries: Option<CallNumber>,
    /// Whether the client never learned the session ID, so that only a listing can reveal the session.
    pub is_unidentified: bool,
}

/// What a revocation ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Reach {
    /// One session.
    Session(CallNumber),
    /// The sessions of a user, except one.
    User(u64, Option<CallNumber>),
    /// The sessions that started before this time. Any scale that orders the starts will do.
    Before(u64),
    /// The sessions of a user who logged in at the provider up to this second.
    Linked(u64, u64),
    /// The JWTs of a signing key.
    SigningKey(usize),
}

/// A key under which an application stores a session, and the user of its values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StoredKey {
    /// The number of the key.
    pub number: u64,
    /// The user.
    pub user: u64,
    /// The session, if the key only ever holds one.
    pub session: Option<CallNumber>,
}

/// What a JWT was made from.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct JwtFacts {
    /// The session.
    pub session: CallNumber,
    /// The version of that session.
    pub version: u64,
    /// The signing key.
    pub key: usize,
    /// Whether the JWT is certainly not expired, whatever the clocks of the nodes show.
    pub is_young: bool,
}

/// What a caller asked.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Start a session.
    Start(NewSession),
    /// Put the number of this call into the claims of a session, and refuse its older JWTs.
    Change(CallNumber),
    /// End sessions, or withdraw a signing key.
    Revoke(Reach),
    /// Wait until the write of this call holds everywhere.
    Confirm(CallNumber),
    /// Look a session up, with a barrier or under the lease.
    Read {
        /// The session.
        session: CallNumber,
        /// Whether it asks for a barrier.
        is_strict: bool,
    },
    /// List all sessions of a user, including ended ones, with a barrier.
    List(u64),
    /// Verify a JWT.
    Verify(JwtFacts),
    /// Store the number of this call under a key.
    Save(StoredKey),
    /// End the session under a key.
    Remove(StoredKey),
    /// Do both in a transaction: remove the first key, and save under the second.
    Move(StoredKey, StoredKey),
    /// Read the value under a key, with a barrier.
    Load(StoredKey),
    /// Add 1 to the counter. The response has the new count.
    Count,
    /// Take the lock if it is free. The response counts 1 if it was.
    Lock,
    /// Delete the lock, if it is still as the node knows it.
    Unlock,
    /// A command that ends no session before its time.
    Other(&'static str),
}

impl Request {
    /// Whether it asks for an entry in the log.
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(
            self,
            Self::Confirm(_) | Self::Read { .. } | Self::List(_) | Self::Verify(_) | Self::Load(_)
        )
    }
}

/// What a node shows of a session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct SeenSession {
    /// The log index of its start.
    pub rev: u64,
    /// The time of its start, on the scale of [`Reach::Before`].
    pub started_at: u64,
    /// The version of its record.
    pub version: u64,
    /// The change that its claims show.
    pub change: Option<CallNumber>,
}

/// What a node or a verifier says of a session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Verdict {
    /// It is accepted.
    Active,
    /// It was revoked, or a newer session has evicted it.
    Revoked,
    /// It has expired, or its JWT has.
    Expired,
    /// The node does not know it.
    NotFound,
    /// The JWT is from before a change.
    Changed,
    /// The key of the JWT was withdrawn.
    KeyWithdrawn,
    /// The verifier calls the JWT invalid, or does not know its key.
    Invalid,
}

/// What a caller saw.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Response {
    /// No response came, or it says that the write may have been done.
    Unknown,
    /// The node or verifier is unavailable. A write was definitely not applied.
    Unavailable,
    /// The cluster has decided against the write.
    Refused,
    /// The write was done in this entry.
    Done {
        /// The log index of the entry.
        index: u64,
        /// How many sessions it has ended, or the version of what it has stored.
        count: u64,
        /// The session that it has started or changed.
        session: Option<SeenSession>,
    },
    /// The write was applied, but the response has no log index, as in the Redis protocol.
    Acknowledged,
    /// An earlier call with the same idempotency key has started this session.
    Replayed(CallNumber),
    /// The write holds everywhere.
    Confirmed,
    /// The verdict about a session or a JWT.
    Verdict(Verdict, Option<SeenSession>),
    /// The value under a key. A number that is not in the history is a value that no client saved.
    Value(Option<CallNumber>),
    /// The number of listed sessions whose ID no start has returned.
    Unidentified(usize),
}

/// One request with its response.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Call {
    /// Its place in the history.
    pub number: CallNumber,
    /// Who was asked.
    pub place: Place,
    /// What was asked.
    pub request: Request,
    /// What the caller saw.
    pub response: Response,
    /// When the node or the verifier began with it.
    pub began: Time,
    /// When the response came; the latest time if none came.
    pub ended: Time,
}

impl Call {
    /// The log index of a write that was acknowledged.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        match self.response {
            Response::Done { index, .. } => Some(index),
            _ => None,
        }
    }

    /// Whether the client was told that a write was applied.
    #[must_use]
    pub fn is_acknowledged(&self) -> bool {
        matches!(
            self.response,
            Response::Done { .. } | Response::Acknowledged
        )
    }

    /// Whether a write was applied, or its outcome is unknown.
    #[must_use]
    pub fn may_be_applied(&self) -> bool {
        self.is_acknowledged() || self.response == Response::Unknown
    }

    /// Whether this is a session read with a barrier.
    pub(crate) fn is_strict(&self) -> bool {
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
        let ended = Some(self.ended.ms()).filter(|_| self.response != Response::Unknown);
        write!(
            f,
            "call {} at {:?}, {} to {} ms: {:?} -> {:?}",
            self.number,
            self.place,
            self.began.ms(),
            ended.map_or("?".to_owned(), |ms| ms.to_string()),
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
    /// Who received the event, from where, and when. Only reports use it.
    pub origin: String,
}

/// The digest that a node showed after an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShownDigest {
    /// The node.
    pub node: u8,
    /// The log index of the entry.
    pub index: u64,
    /// The digest of its state.
    pub digest: [u8; 32],
}

/// Everything that the clients observed in one run.
#[derive(Default)]
pub struct History {
    /// The longest time after a write for which a local read may still miss it.
    pub max_staleness_us: u64,
    /// Whether a response can reach the client some time after the read took effect. If so, two
    /// overlapping reads at one node may have taken effect in either order.
    pub delays_responses: bool,
    /// Whether session lifetimes are unknown. If so, a session may expire at any time, but its expiry
    /// is as final as a revocation, and its record must never disappear.
    pub lacks_lifetimes: bool,
    /// Whether the policy lets a new session end older ones of its user.
    pub evicts: bool,
    /// How long the machines of nodes have stood still, added up. A node takes such a pause for a step of its
    /// wall clock, and does not follow it at once.
    pub frozen_ms: u64,
    /// The calls, indexed by their number.
    pub calls: Vec<Call>,
    /// The feed streams of all subscribers. A `resync` begins a new stream.
    pub streams: Vec<Vec<FeedEvent>>,
    /// The digests of all nodes.
    pub digests: Vec<ShownDigest>,
    /// What the simulator measured inside the nodes.
    pub probes: Probes,
    step: u64,
}

impl History {
    /// Records that a call begins.
    pub fn begin(&mut self, now_ms: u64, place: Place, request: Request) -> CallNumber {
        let call = Call {
            number: self.calls.len(),
            place,
            request,
            response: Response::Unknown,
            began: self.time(now_ms),
            ended: Time::NEVER,
        };
        self.calls.push(call);
        call.number
    }

    /// Records the response. A write whose outcome is unknown may take effect at any later time.
    pub fn end(&mut self, now_ms: u64, call: CallNumber, response: Response) {
        if response != Response::Unknown {
            self.calls[call].ended = self.time(now_ms);
            self.calls[call].response = response;
        }
    }

    fn time(&mut self, ms: u64) -> Time {
        self.step += 1;
        Time {
            us: ms * 1_000,
            step: self.step,
        }
    }
}
