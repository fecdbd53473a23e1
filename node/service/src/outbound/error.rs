//! Errors from outbound requests, and the limits that they refer to.

pub(super) const URL_MAX_BYTES: usize = 2_048;
pub(super) const DOCUMENT_MAX_BYTES: usize = 256 * 1024;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OutboundError {
    #[error(
        "it is not an http(s) URL of at most {URL_MAX_BYTES} bytes with no username, password, or fragment"
    )]
    InvalidUrl,
    #[error(
        "its host has an internal address; add that network to outbound.allow_networks on each node"
    )]
    InternalAddress,
    #[error(
        "it must use https, unless its host's network is in outbound.allow_networks on each node"
    )]
    NotEncrypted,
    #[error(
        "the response has the status {0}, and Curfew does not follow redirects; use the final URL"
    )]
    Redirect(u16),
    #[error("the response has the status {0}")]
    Status(u16),
    #[error("the response has the status {status} and asks to retry after {seconds} s")]
    RetryAfter { status: u16, seconds: u64 },
    #[error("no complete response arrived within {0} s")]
    TimedOut(u64),
    #[error("the response has more than {DOCUMENT_MAX_BYTES} bytes")]
    TooLarge,
    #[error("the response is not JSON")]
    NotJson,
    #[error("the connection failed: {0}")]
    Connection(String),
}
