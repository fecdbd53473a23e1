//! Tests that change signing keys, API keys, and the cluster secret on a live cluster.

mod after_a_theft;
mod another_secret;
mod api_keys;
mod rewrap_of_stored_sessions;
mod rotation_under_load;
mod withdrawal;
