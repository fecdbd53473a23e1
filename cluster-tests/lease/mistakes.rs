//! Bugs that can be injected into the wiring between the production components.

/// Each bug must cause at least one schedule to violate the staleness bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mistake {
    /// A verifier starts its lease when a heartbeat arrives.
    VerifierCountsFromArrival,
    /// A node starts its lease when the read index arrives.
    NodeCountsFromArrival,
    /// A verifier looks up revocations before checking its lease.
    VerifierLooksFirst,
    /// A node looks up the session before checking its lease.
    NodeLooksFirst,
    /// A verifier renews its lease before storing the revocations that preceded the heartbeat.
    VerifierRenewsBeforeVisible,
    /// A node treats replicated entries as applied.
    NodeRenewsBeforeVisible,
    /// A node marks an entry as applied before sending it to subscribers.
    CountsBeforeTold,
    /// A node timestamps a heartbeat after computing its freshness.
    HeartbeatReadsLate,
    /// A verifier anchors on a response without checking its nonce.
    AnchorsOnCachedAnswer,
    /// A verifier applies an anchor to heartbeats that predate it.
    AnchorsAfterTheBeat,
    /// A verifier renews its lease from an ack response, which is not ordered with the stream.
    RenewsByAcknowledgement,
    /// A node ignores a disconnected verifier whose lease may still be valid.
    ForgetsVanished,
    /// A node ignores the leases that it granted before restarting.
    YoungVouches,
    /// Confirmation ignores members that have left the cluster.
    ForgetsRemoved,
    /// The leader serves a read index to a removed node.
    RemovedIsAnswered,
    /// Confirmation uses the current bound even if a larger one applied recently.
    ForgetsLoweredBound,
    /// A verifier acknowledges a revocation before storing it.
    AcknowledgesBeforeVisible,
    /// Nodes and verifiers ignore wall clock jumps.
    IgnoresJumps,
    /// The clocks drift more than is allowed.
    ClocksRunWild,
}
