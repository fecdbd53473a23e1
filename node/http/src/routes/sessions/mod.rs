//! The HTTP routes to create, authenticate, show, list, update, and revoke sessions.
//!
//! These modules parse requests, call the [`service`](curfew_service), and build responses.

mod actor;
pub(crate) mod authenticate;
pub(crate) mod change;
mod data;
mod data_text;
pub(crate) mod device;
mod device_name;
mod devices;
pub(crate) mod end;
pub(crate) mod ended;
pub(crate) mod explain;
pub(crate) mod input;
mod keep_receipt;
pub(crate) mod read;
mod receipt;
pub(crate) mod shape;
mod start;
pub(crate) mod store_report;

pub(crate) use authenticate::{AuthenticateRequest, RefreshRequest, authenticate, refresh};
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
