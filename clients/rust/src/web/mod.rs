//! The rules for requests and responses that all frameworks share.

pub(crate) mod body;
mod browser;
pub(crate) mod cookie;
pub(crate) mod data;
mod devices;
mod login;
pub(crate) mod proxies;
pub(crate) mod redirect;
mod replaced_cookie;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod session;
