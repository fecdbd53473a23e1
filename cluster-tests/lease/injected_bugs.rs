//! Bugs that can be injected into the wiring between the production components.

/// Each bug must cause at least one schedule to violate the staleness bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InjectedBug {
    /// A verifier starts its lease when a heartbeat arrives.
    VerifierLeaseStartsOnArrival,
    /// A node starts its lease when the read index arrives.
    NodeLeaseStartsOnArrival,
    /// A verifier looks up revocations before checking its lease.
    VerifierChecksLeaseLast,
    /// A node looks up the session before checking its lease.
    NodeChecksLeaseLast,
    /// A verifier renews its lease before storing the revocations that preceded the heartbeat.
    VerifierRenewsBeforeVisible,
    /// A node treats replicated entries as applied.
    NodeRenewsBeforeVisible,
    /// A node marks an entry as applied before sending it to subscribers.
    AppliesBeforePublishing,
    /// A node timestamps a heartbeat after computing its freshness.
    LateHeartbeatTimestamp,
    /// A verifier anchors on a response without checking its nonce.
    AnchorsOnCachedResponse,
    /// A verifier applies an anchor to heartbeats that predate it.
    AnchorsEarlierHeartbeat,
    /// A verifier renews its lease from an ack response, which is not ordered with the stream.
    RenewsOnAckResponse,
    /// A node ignores a disconnected verifier whose lease may still be valid.
    IgnoresDisconnectedVerifiers,
    /// A node ignores the leases that it granted before restarting.
    IgnoresLeasesAfterRestart,
    /// Confirmation ignores members that have left the cluster.
    IgnoresRemovedMembers,
    /// The leader serves a read index to a removed node.
    ServesRemovedNode,
    /// Confirmation uses the current bound even if a larger one applied recently.
    IgnoresPreviousBound,
    /// A verifier acknowledges a revocation before storing it.
    AcknowledgesBeforeVisible,
    /// Nodes and verifiers ignore wall clock jumps.
    IgnoresClockJumps,
    /// The clocks drift more than is allowed.
    ExcessiveDrift,
}
