//! Events that a verifier reports for logs and metrics. They never contain secrets.

use crate::{KeysError, Refused};
use std::fmt;
use std::sync::Arc;

/// An event reported by a verifier. Individual verification results are not reported;
/// [`Status`](crate::Status) counts them instead.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Fact {
    /// A stream to a node is open, and its `hello` event has arrived.
    Connected {
        /// The address of the node.
        node: Arc<str>,
    },
    /// The verifier disconnected from a node and is trying the next one.
    Lost {
        /// The address of the node.
        node: Arc<str>,
        /// The reason.
        why: Loss,
    },
    /// A node rejected the API key. If every node rejects it, the verifier retries with a longer
    /// backoff.
    KeyRefused {
        /// The address of the node.
        node: Arc<str>,
        /// The HTTP status: 401 if the key is unknown, or 403 if it lacks a scope.
        status: u16,
    },
    /// The verifier became fresh: it can prove that its state is at most `max_staleness` old.
    Fresh,
    /// The verifier became stale: it can no longer prove that it is up to date.
    Stale,
    /// Revocations arrived on the stream and have been applied.
    Revoked {
        /// The number of revocations.
        count: usize,
        /// The index of their log entry.
        index: u64,
        /// The time from commit to arrival, in milliseconds. It compares the leader's wall clock
        /// with this machine's, so it is only as accurate as those clocks.
        lag_ms: u64,
    },
    /// A node accepted an acknowledgement.
    Acknowledged {
        /// The log index up to which this verifier has applied every revocation.
        index: u64,
    },
    /// The key set was fetched.
    KeysFetched {
        /// The number of keys in the set.
        keys: usize,
    },
    /// No node returned a usable key set.
    KeysMissing,
    /// A node returned an invalid key set, and the verifier rejected the entire set.
    KeysUnusable {
        /// The address of the node.
        node: Arc<str>,
        /// The reason.
        why: KeysError,
    },
    /// The verifier rejected a JWT, possibly because its issuer, audience, or nodes are
    /// misconfigured. Either the JWT has a valid signature from the cluster, or it specifies a key
    /// that the cluster does not have. This event is rate-limited and is reported on the verifying
    /// thread.
    JwtRefused {
        /// The reason. It contains no part of the token.
        why: Refused,
    },
    /// The node reported a gap in the stream. The verifier must fetch the full revocation list
    /// before it can renew its lease.
    Resync,
    /// The full revocation list was fetched.
    Listed {
        /// The number of revocations in the list.
        count: usize,
    },
    /// The nodes now belong to a different cluster, or the cluster was restored from a backup. The
    /// verifier discarded its state from the previous cluster.
    AnotherCluster,
    /// The revocation memory is full. The verifier becomes stale and fetches the list again later,
    /// when capacity may be available.
    Full,
    /// The follower has stopped, so the verifier becomes stale.
    Stopped,
}

/// Why a verifier disconnected from a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Loss {
    /// The node cannot be reached.
    Unreachable,
    /// A TLS connection to the node could not be established.
    Tls(TlsFault),
    /// The node did not respond in time.
    TimedOut,
    /// The node returned this HTTP status.
    Status(u16),
    /// The stream was silent for three heartbeats or half of `max_staleness`, and a fresher node
    /// was found. Without a fresher node, the verifier waits an additional 30 seconds.
    Silent,
    /// The node closed the stream.
    Ended,
    /// The node sent a malformed message. The string describes the problem.
    Malformed(String),
    /// The node's heartbeats stopped renewing the lease, and a fresher node was found. Either the
    /// node is partitioned or its messages arrive too late.
    NotFresh,
    /// The revocation memory is too full to store the node's revocations.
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
            Self::Malformed(reason) => {
                write!(f, "the node sent something that cannot be used: {reason}")
            }
            Self::NotFresh => {
                f.write_str("the node is not fresh, or its heartbeats arrive too late")
            }
            Self::Full => f.write_str("the memory for revocations is full"),
        }
    }
}

/// Why a TLS connection to a node failed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TlsFault {
    /// The node's certificate was not issued by a trusted CA.
    UnknownCa,
    /// The operating system has no CA certificates to check the node's certificate with.
    NoSystemCa,
    /// The node's certificate does not match the host name in its address.
    OtherName {
        /// The host name that the verifier tried to connect to.
        asked: String,
        /// Some of the host names that the certificate is valid for.
        names: Vec<String>,
    },
    /// The node's certificate has expired.
    Expired {
        /// The expiration time (RFC 3339).
        at: String,
    },
    /// The node's certificate is not valid yet.
    NotYetValid {
        /// When it becomes valid (RFC 3339).
        from: String,
    },
    /// The node presents a CA certificate, which cannot be used for a server.
    CaAsServer,
    /// The node serves plain HTTP on this port.
    PlainHttp,
    /// Any other failure, with the TLS library's message.
    Other(String),
}

impl fmt::Display for TlsFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownCa => f.write_str("the CA of its certificate is not trusted here: add it to the trusted CAs"),
            Self::NoSystemCa => f.write_str("this system has no CA certificates: install the package ca-certificates, or set the CA to trust"),
            Self::OtherName { asked: host, names } => {
                let names = if names.is_empty() { "no name".to_owned() } else { names.join(", ") };
                write!(f, "its certificate is for {names}, not for {host}: use a name from the certificate, or get one that includes {host}")
            }
            Self::Expired { at } => write!(f, "its certificate expired at {at}: renew the certificate, or correct the clock of this machine"),
            Self::NotYetValid { from } => {
                write!(f, "its certificate is not valid before {from}: check the clock of this machine, and of the one that created the certificate")
            }
            Self::CaAsServer => f.write_str("its certificate is a CA certificate: use a server certificate with the basic constraint CA:FALSE"),
            Self::PlainHttp => f.write_str("it speaks plain HTTP on this port: use an address that begins with http://"),
            Self::Other(reason) => write!(f, "no TLS connection: {reason}"),
        }
    }
}

/// A callback that receives the verifier's events.
pub(crate) type Observer = Arc<dyn Fn(&Fact) + Send + Sync>;
