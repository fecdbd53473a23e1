//! The timing tier: tests that assert an upper bound on elapsed time. They use production timers,
//! so run them one at a time on an idle machine, with `scripts/test timing`.

#[allow(dead_code, reason = "each tier uses a different subset")]
#[path = "../common/mod.rs"]
mod common;
mod deadlines;
mod drain;
mod far_apart;
mod issued_before;
mod join_by_invitation;
mod nobody_accepts;
mod rolling_upgrade;
mod soak;
