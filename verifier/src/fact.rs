//! The events that a verifier reports about itself, for logs and metrics. They contain no secrets.

use crate::{KeysError, Refused};
use std::fmt;
use std::sync::Arc;

/// An event of a verifier. Verdicts are not reported one by one: [`Status`](crate::Status) counts
/// them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Fact {
    /// The stream of a node is open, and its `hello` has arrived.
    Connected {
        /// The address of the node.
        node: Arc<str>,
    },
    /// The verifier gave up a node, and tries the next one.
    Lost {
        /// The address of the node.
        node: Arc<str>,
        /// The reason.
        why: Loss,
    },
    /// A node refused the API key. When every node refuses it, the verifier retries after a longer
    /// pause.
    KeyRefused {
        /// The address of the node.
        node: Arc<str>,
        /// 401: the node does not know the key. 403: the key lacks a scope.
        status: u16,
    },
    /// The verifier is fresh from now on: it can prove that its knowledge is at most
    /// `max_staleness` old.
    Fresh,
    /// The verifier is stale: it has lost that proof.
    Stale,
    /// Revocations arrived on the stream, and are in force here.
    Revoked {
        /// How many.
        count: usize,
        /// The index of their log entry.
        index: u64,
        /// How long after their commit they arrived, milliseconds. The value compares the wall
        /// clocks of the leader and of this machine, so it is only as accurate as those.
        lag_ms: u64,
    },
    /// A node accepted an acknowledgement.
    Acknowledged {
        /// Everything up to this log index is in force here.
        index: u64,
    },
    /// The key set was fetched.
    KeysFetched {
        /// How many keys it has.
        keys: usize,
    },
    /// No node returned a usable key set.
    KeysMissing,
    /// A node returned a key set that the verifier refuses as a whole.
    KeysUnusable {
        /// The address of the node.
        node: Arc<str>,
        /// The reason.
        why: KeysError,
    },
    /// The verifier refused a JWT, and a wrong setting here may be the cause: the issuer, the
    /// audience or the nodes. Either a key of the cluster has signed the JWT, or the JWT names a
    /// key that the cluster does not have. Reported rarely, and on the thread that verifies.
    JwtRefused {
        /// The reason. It contains nothing of the token.
        why: Refused,
    },
    /// The node reported a gap in the stream. The verifier fetches the list of revocations, and
    /// until it has the whole list nothing renews freshness.
    Resync,
    /// The whole list of revocations was fetched.
    Listed {
        /// How many revocations the list has.
        count: usize,
    },
    /// The nodes belong to another cluster than before, or the cluster was restored from a backup.
    /// The verifier deleted what it knew of the former cluster.
    AnotherCluster,
    /// The memory has no room for another revocation. The verifier becomes stale, and fetches the
    /// list again later, when there may be room.
    Full,
    /// The follower has ended, so the verifier becomes stale.
    Stopped,
}

/// Why a verifier gave up a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Loss {
    /// The node cannot be reached.
    Unreachable,
    /// There is no TLS connection to the node, for this reason.
    Tls(TlsFault),
    /// The node did not answer in time.
    TimedOut,
    /// The node answered with this status.
    Status(u16),
    /// The stream was silent for three heartbeats, or for half of `max_staleness`, and a node has
    /// shown that it is fresher. Or the stream was silent for 30 seconds more.
    Silent,
    /// The node ended the stream.
    Ended,
    /// The node sent something that cannot be read, for this reason.
    Malformed(String),
    /// The heartbeats of the node have renewed nothing for a long time: the node is cut off from
    /// the others, or its messages arrive too late. A node has shown that it is fresher.
    NotFresh,
    /// The memory has no room for the revocations that the node sends.
    Full,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => f.write_str("the node cannot be reached"),
            Self::Tls(fault) => fault.fmt(f),
            Self::TimedOut => f.write_str("the node did not respond in time"),
            Self::Status(status) => write!(f, "the node responded with status {status}"),
            Self::Silent => f.write_str("the node sent nothing for too long"),
            Self::Ended => f.write_str("the node closed the stream"),
            Self::Malformed(why) => write!(f, "the node sent something that cannot be used: {why}"),
            Self::NotFresh => {
                f.write_str("the node is not fresh, or its heartbeats arrive too late")
            }
            Self::Full => f.write_str("the memory for revocations is full"),
        }
    }
}

/// Why there is no TLS connection to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TlsFault {
    /// No CA that is trusted here issued the node's certificate.
    UnknownCa,
    /// The operating system has no CA certificates to check the node's certificate with.
    NoSystemCa,
    /// The node's certificate is for other names than the one in its address.
    OtherName {
        /// The name in the address.
        asked: String,
        /// Some of the names in the certificate.
        names: Vec<String>,
    },
    /// The node's certificate has expired.
    Expired {
        /// When (RFC 3339).
        at: String,
    },
    /// The node's certificate is not valid yet.
    NotYetValid {
        /// When it becomes valid (RFC 3339).
        from: String,
    },
    /// The node presents a CA certificate, which cannot be used for a server.
    CaAsServer,
    /// The node speaks plain HTTP on this port.
    PlainHttp,
    /// Another fault, in the words of the TLS library.
    Other(String),
}

impl fmt::Display for TlsFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownCa => f.write_str("the CA of its certificate is not trusted here: add it to the trusted CAs"),
            Self::NoSystemCa => f.write_str("this system has no CA certificates: install the package ca-certificates, or set the CA to trust"),
            Self::OtherName { asked, names } => {
                let names = if names.is_empty() { "no name".to_owned() } else { names.join(", ") };
                write!(f, "its certificate is for {names}, not for {asked}: use a name from the certificate, or get one that includes {asked}")
            }
            Self::Expired { at } => write!(f, "its certificate expired at {at}: renew the certificate, or correct the clock of this machine"),
            Self::NotYetValid { from } => {
                write!(f, "its certificate is not valid before {from}: check the clock of this machine, and of the one that created the certificate")
            }
            Self::CaAsServer => f.write_str("its certificate is a CA certificate: use a server certificate with the basic constraint CA:FALSE"),
            Self::PlainHttp => f.write_str("it speaks plain HTTP on this port: use an address that begins with http://"),
            Self::Other(why) => write!(f, "no TLS connection: {why}"),
        }
    }
}

/// The function that receives the facts.
pub(crate) type Observer = Arc<dyn Fn(&Fact) + Send + Sync>;
