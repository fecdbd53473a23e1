//! `Curfew-Position` provides read-your-writes consistency on any node. A write returns its log
//! position. If a read sends that position, the node first waits until it has applied the log up to
//! that point (see `consistency`).

use super::call::{Call, HandlerResult};
use super::context::ApiContext;
use actix_web::HttpResponse;
use actix_web::http::header::{HeaderName, HeaderValue};
use curfew_model::domain::{LogIndex, Position};
use curfew_service::error::{Problem, problems};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) static POSITION: HeaderName = HeaderName::from_static("curfew-position");

/// Returns the position of `index` in this cluster's log.
pub(crate) fn from_index(shared: &ApiContext, index: LogIndex) -> Result<Position, Problem> {
    let cluster = shared
        .cluster
        .cluster_id()
        .ok_or_else(problems::not_formed)?;
    Ok(Position { cluster, index })
}

/// Adds the position of a write to its response.
pub(crate) fn set_header(response: &mut HttpResponse, position: Position) {
    if let Ok(value) = HeaderValue::from_str(&position.to_string()) {
        response.headers_mut().insert(POSITION.clone(), value);
    }
}

/// The index and the position of a write.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Done")]
pub struct WritePosition {
    pub index: LogIndex,
    pub position: String,
}

impl WritePosition {
    /// Builds a response that contains only the write's position.
    pub(crate) fn response(call: &Call, index: LogIndex) -> HandlerResult {
        let position = from_index(&call.shared, index)?;
        let mut response = HttpResponse::Ok().json(Self {
            index,
            position: position.to_string(),
        });
        set_header(&mut response, position);
        Ok(response)
    }
}
