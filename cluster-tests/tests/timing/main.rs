//! The timing tier: tests that assert an upper bound on elapsed time. They use production timers,
//! so run them one at a time on an idle machine, with `scripts/test timing`.

mod bulk_revocation;
#[allow(dead_code, reason = "each tier uses a different subset")]
#[path = "../common/mod.rs"]
mod common;
mod confirmed_revocation;
mod deadlines;
mod drain;
mod join_by_invitation;
mod multi_region;
mod regeneration;
mod rolling_upgrade;
mod soak;
