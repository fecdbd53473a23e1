//! Lets users list and log out their own devices.

use super::session::Session;
use crate::client::{new_request, transport::Access};
use crate::{Device, Error, ErrorKind};
use curfew_verifier::SessionId;
use serde::Deserialize;
use serde_json::{Value, json};

impl Session {
    /// Lists the devices on which the user is logged in, starting with this one.
    pub async fn devices(&self) -> Result<Vec<Device>, Error> {
        #[derive(Deserialize)]
        struct List {
            devices: Vec<Device>,
        }

        let user = self.require_token().await?.require_owner()?;
        let mut request = new_request("GET", "/v1/devices", Value::Null);
        request.bearer = user.session_token();
        let List { mut devices } = self.0.checker.client.send(request, Access::Read).await?;
        devices.sort_by_key(|device| !device.current);
        Ok(devices)
    }

    /// Logs the user out on one device. It is safe to pass an ID from a form, because other users'
    /// sessions are not affected.
    pub async fn logout_device(&self, session_id: &str) -> Result<(), Error> {
        let user = self
            .require_token()
            .await?
            .require_owner()?
            .confirm()
            .await?;
        let id: SessionId = session_id
            .parse()
            .map_err(|error| Error::new(ErrorKind::NotFound, "session_not_found", error))?;
        if id == user.session_id() {
            return self.logout().await;
        }
        let mut request = new_request("POST", "/v1/devices/end", json!({"session_id": session_id}));
        request.bearer = user.session_token();
        self.0
            .checker
            .client
            .send::<Value>(request, Access::Write)
            .await
            .map(drop)
    }
}
