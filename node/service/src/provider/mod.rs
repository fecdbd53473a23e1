//! Identity providers: links a session to its ID token, and revokes the session when the provider
//! reports a logout.
//!
//! `state/src/apply/provider.rs` applies the commands.

mod claims;
pub mod key_refresh;
pub mod link;
mod logout_guard;
pub mod receiver;
mod signals;
#[cfg(test)]
mod tests;
