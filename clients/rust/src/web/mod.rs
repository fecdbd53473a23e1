//! The rules for requests and responses that all frameworks share.

mod anonymous;
pub(crate) mod body;
mod changes;
pub(crate) mod cookie;
pub(crate) mod data;
mod data_cookie;
mod devices;
mod login;
mod logout_cookie;
mod merge;
mod newer_login;
pub(crate) mod proxies;
pub(crate) mod redirect;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod session;
