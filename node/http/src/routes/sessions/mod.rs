//! The HTTP routes to create, authenticate, show, list, update, and revoke sessions.
//!
//! These modules parse requests, call the [`service`](curfew_service), and build responses.

pub(crate) mod authenticate;
mod change_receipt;
mod create;
mod data;
mod data_encoding;
pub(crate) mod device_info;
mod devices;
pub(crate) mod explain;
mod impersonation;
mod keyed_data;
pub(crate) mod lookup;
pub(crate) mod operations;
pub(crate) mod response;
mod revocation_receipt;
pub(crate) mod revoke;
pub(crate) mod revoke_response;
pub(crate) mod store_report;
pub(crate) mod update;
mod user_agent;
pub(crate) mod validation;

pub(crate) use authenticate::{AuthenticateRequest, RefreshRequest, authenticate, refresh};
pub(crate) use create::CreateSession;
pub(crate) use data::{ShowData, StoreData};
pub(crate) use devices::{DeviceList, EndDevicesRequest, ListDevices, RevokeDevices};
pub(crate) use explain::{ExplainRequest, ExplainResponse, ExplainSession};
pub(crate) use keyed_data::{ChangeData, DataRequest, KeysResponse, ReadKeysRequest, read_keys};
pub(crate) use lookup::{ListSessions, SessionPage, ShowSession};
pub(crate) use operations::change::{ChangeSessions, ChangeSessionsRequest, SessionsChanged};
pub(crate) use response::SessionResponse;
pub(crate) use revoke::{DeleteSession, EndRequest, RevokeRequest, RevokeSessions};
pub(crate) use revoke_response::{RevocationProgress, RevokeResponse};
pub(crate) use update::{ChangeRequest, UpdateSession};
pub(crate) use validation::StartRequest;
