//! Login providers: links a session to its ID token, and ends it when the provider reports a logout.

mod claims;
pub(crate) mod keys;
pub(crate) mod link;
pub(crate) mod receive;
mod signals;
#[cfg(test)]
mod tests;
mod unfinished;
