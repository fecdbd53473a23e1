//! The rules for requests and responses that all frameworks share.

pub(crate) mod body;
pub(crate) mod cookie;
mod devices;
mod login;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod session;
