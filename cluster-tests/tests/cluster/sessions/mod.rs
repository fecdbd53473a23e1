//! The session lifecycle is consistent across nodes.

mod acting;
mod behind_by_a_moment;
mod idle_edge;
mod keyed_starts;
mod parallel_refreshes;
mod policy;
mod refresh_tokens;
mod retried_start_revives_nothing;
mod sessions_per_user;
