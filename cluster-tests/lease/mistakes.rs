//! Mistakes that a developer could make when connecting the components. The components are the
//! production code; only their wiring is wrong.

/// A planted mistake. Without one, no schedule may break the bound. With one, some schedule must
/// break it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mistake {
    /// A verifier counts its lease from the arrival of a heartbeat.
    VerifierCountsFromArrival,
    /// A node counts its lease from the arrival of the read index.
    NodeCountsFromArrival,
    /// A verifier looks up the revocations first, and checks its clock and its lease afterwards.
    VerifierLooksFirst,
    /// A node does the same.
    NodeLooksFirst,
    /// A verifier renews its lease with a heartbeat before it has remembered the revocations that
    /// came before that heartbeat.
    VerifierRenewsBeforeVisible,
    /// A node takes entries as applied when they are only replicated.
    NodeRenewsBeforeVisible,
    /// A node counts an entry as applied before it has sent the entry to its subscribers.
    CountsBeforeTold,
    /// A node reads the clock for a heartbeat after it has determined the freshness in that
    /// heartbeat.
    HeartbeatReadsLate,
    /// A verifier takes a response without the nonce of its request as an anchor.
    AnchorsOnCachedAnswer,
    /// A verifier uses an anchor for heartbeats that were made before that anchor.
    AnchorsAfterTheBeat,
    /// A verifier renews its lease with the response to an acknowledgement. That response is not
    /// ordered with the stream.
    RenewsByAcknowledgement,
    /// A node forgets a verifier when its stream is gone, although its lease may still be valid.
    ForgetsVanished,
    /// A restarted node answers for the leases that its earlier process has given.
    YoungVouches,
    /// The node that confirms a revocation forgets the members that have left the cluster.
    ForgetsRemoved,
    /// A leader answers when a removed node asks for the read index.
    RemovedIsAnswered,
    /// The node that confirms a revocation uses the current bound, although a larger one applied
    /// shortly before.
    ForgetsLoweredBound,
    /// A verifier acknowledges a revocation before it has remembered it.
    AcknowledgesBeforeVisible,
    /// Nodes and verifiers ignore jumps of the wall clock.
    IgnoresJumps,
    /// The clocks drift more than is allowed.
    ClocksRunWild,
}
