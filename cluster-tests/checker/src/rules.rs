//! The violation message for each rule. A message starts with the guarantee from
//! `docs/concepts/guarantees.md` that the rule protects, or with a topic if there is none.

pub const STATES_DIFFER: &str = "G9: two nodes have different states after the same log entry";
pub const INDEX_REUSED: &str = "G1: two acknowledged writes have the same log index";
pub const INDEX_ORDER: &str =
    "G1: a write has a lower index than one that was acknowledged before it began";
pub const SESSION_WITHOUT_START: &str = "G7: a session exists although its start was not applied";
pub const RETRY_DUPLICATED: &str =
    "G7: a retry started a second session, or returned one whose start was not applied";
pub const STRICT_READ_STALE: &str =
    "G2: a strict read missed a write that was acknowledged or observed before it began";
pub const STALENESS_EXCEEDED: &str = "G3: a session was accepted for longer than max_staleness";
pub const ACCEPTED_AFTER_CONFIRMATION: &str =
    "G4: a session was accepted after a write was confirmed everywhere";
pub const NO_LINEARIZATION_POINT: &str =
    "G2: no revocation fits between a strict accept and a strict rejection";
pub const REVOKED_WITHOUT_CAUSE: &str =
    "G7: a session is revoked although no revocation can have been applied";
pub const ACCEPTED_AFTER_REJECTION: &str =
    "G5: a node or verifier accepted a session that it had rejected";
pub const EXPIRY_UNDONE: &str = "G5: an expired session is active again";
pub const EXPIRED_EARLY: &str = "G5: a session expired too early";
pub const SESSION_LOST: &str = "G1, G10: an acknowledged session was not found";
pub const CHANGED_WITHOUT_CAUSE: &str =
    "G7: a JWT is outdated although no change can have been applied";
pub const CLAIMS_WITHOUT_CHANGE: &str = "G7: a session shows a change that was not applied";
pub const WITHDRAWN_WITHOUT_CAUSE: &str =
    "G6: a key is withdrawn although no withdrawal can have been applied";
pub const VALID_JWT_REJECTED: &str = "G6: a valid JWT was rejected as invalid";
pub const OPERATION_OVERTAKEN: &str =
    "Operations: a login was applied after an operation that its request didn't follow";
pub const OPERATION_TOO_WIDE: &str =
    "Operations: an operation ended or changed a session that it did not select";
pub const VALUE_WITHOUT_SAVE: &str =
    "G7: a read returned a value whose save was never sent or not applied";
pub const VALUE_STALE: &str = "G2: a strict read returned a value that a later write had replaced";
pub const VALUE_LOST: &str = "G1: an acknowledged save was lost";
pub const INCREMENT_LOST: &str = "G1: a counter lost an acknowledged increment";
pub const INCREMENT_DUPLICATED: &str =
    "G7: a counter includes an increment twice, or one that was not applied";
pub const LOCK_SHARED: &str = "G1: a lock has two holders";
pub const FEED_POSITION_MISSING: &str = "G8: a revocation event has no position";
pub const FEED_ORDER: &str = "G8: a stream repeated a revocation or moved backward";
pub const FEED_GAP: &str = "G8: a stream skipped a revocation";
pub const FEED_DATA_DIFFERS: &str =
    "G8: two revocation events with the same position have different data";

// The remaining rules depend on `crate::probes`, so they apply only in the simulator.

pub const LATE_SAVE_APPLIED: &str =
    "G5: a save was applied after the session that it read had ended";
pub const SAVE_DROPPED_WITHOUT_CAUSE: &str =
    "G1: a save was dropped although no session under its key can have ended";
pub const CONFLICT_IGNORED: &str =
    "G1: a transaction was applied although its watched key had changed";
pub const EXPIRED_LATE: &str = "G5: a session was accepted after its TTL had elapsed";
pub const VALUE_EXPIRED_LATE: &str = "G5: a read returned a value after its TTL had elapsed";
pub const VALUE_EXPIRED_EARLY: &str = "G1: a value disappeared before its TTL had elapsed";
pub const FULL_DISK_ACCEPTED_WRITE: &str = "Full disk: the leader accepted a write that adds data";
pub const FULL_DISK_BLOCKED_REMOVAL: &str = "Full disk: a revocation or deletion was rejected";
