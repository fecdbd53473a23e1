//! Identity providers: links a session to its ID token, and revokes the session when the provider
//! reports a logout.

mod claims;
pub mod keys;
pub mod link;
pub mod receive;
mod signals;
#[cfg(test)]
mod tests;
mod unfinished;
