//! Sessions over HTTP: start, authenticate, show, list, change, end.
//!
//! These modules read the state, or send commands to the session actors. How a session lives and
//! ends is decided in `domain` and `state`.

mod actor;
mod authenticate;
pub(crate) mod change;
pub(crate) mod credential;
mod data;
mod data_text;
pub(crate) mod device;
mod device_name;
mod devices;
mod end;
mod ended;
mod explain;
mod fan_out;
pub(crate) mod find;
pub(crate) mod forward_auth;
pub(crate) mod input;
pub(crate) mod jwt;
mod keep_receipt;
mod own_cookies;
mod read;
mod receipt;
pub(crate) mod revocations;
mod search;
pub(crate) mod shape;
mod start;

pub(crate) use authenticate::{AuthenticateRequest, authenticate};
pub(crate) use change::{ChangeRequest, ChangeSession};
pub(crate) use data::{ShowData, StoreData};
pub(crate) use devices::{DeviceList, EndDevices, EndDevicesRequest, ListDevices};
pub(crate) use end::{EndRequest, EndSession, RevokeRequest, RevokeSessions};
pub(crate) use ended::{RevocationProgress, SessionsEnded};
pub(crate) use explain::{Explain, ExplainRequest, Explained};
pub(crate) use input::StartRequest;
pub(crate) use read::{ListSessions, SessionPage, ShowSession};
pub(crate) use shape::SessionAnswer;
pub(crate) use start::StartSession;
