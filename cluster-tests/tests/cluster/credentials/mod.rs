//! Tests that change signing keys, API keys, and the cluster secret on a live cluster.

mod api_keys;
mod declarations;
mod key_withdrawal;
mod leaked_secret;
mod rotation_under_load;
mod secret_rotation;
mod session_rewrap;
