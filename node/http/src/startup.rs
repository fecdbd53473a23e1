//! Responses while a node is starting. They report that the node is alive and how far startup has
//! progressed, and direct clients to another node.

use crate::error_response::build_error_response;
use crate::format::query::Query;
use crate::request::call::HandlerResult;
use crate::request::dispatch::{self, RequestIds, add_common_headers};
use crate::request::idempotency::IDEMPOTENCY_KEY;
use crate::request::route::PathRoutes;
use crate::routes::health::{self, Condition};
use actix_web::{HttpRequest, HttpResponse};
use curfew_platform::clock::Clock;
use curfew_service::error::{Kind, Problem};
use curfew_telemetry::Telemetry;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;

/// A shared handle to a node's startup progress.
#[derive(Clone)]
pub struct StartupProgress(Arc<Mutex<Box<dyn fmt::Display + Send>>>);

impl StartupProgress {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Box::new("starting"))))
    }

    /// Sets the current step. It is formatted for each response, so it can show live values.
    pub fn set(&self, step: impl fmt::Display + Send + 'static) {
        *self.0.lock() = Box::new(step);
    }
}

impl fmt::Display for StartupProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.lock().fmt(f)
    }
}

/// Handles requests until the node has started.
pub(crate) struct StartupHandler {
    pub(crate) progress: StartupProgress,
    pub(crate) clock: Clock,
    pub(crate) telemetry: Telemetry,
    pub(crate) metrics_public: bool,
}

impl StartupHandler {
    pub(crate) fn handle(&self, path: &PathRoutes, request: &HttpRequest) -> HttpResponse {
        let started = self.clock.boot();
        let ids = RequestIds::from_headers(request.headers());
        let mut response = self.route(path, request).unwrap_or_else(|problem| {
            build_error_response(
                &problem,
                path.error_recipient(request.method(), request.headers()),
                &ids.request_id,
            )
        });
        add_common_headers(&mut response, &ids.request_id);
        dispatch::record_metrics(
            path,
            request.method(),
            response.status().as_u16(),
            self.clock.boot().us_since(started),
        );
        response
    }

    fn route(&self, path: &PathRoutes, request: &HttpRequest) -> HandlerResult {
        let route = path.find(request.method())?;
        let query = Query::parse(request.uri().query().unwrap_or_default(), route.parameters);
        match route.pattern {
            "/livez" => Ok(health::liveness_response()),
            "/readyz" => {
                let started = Condition::required(
                    "started",
                    Err(format!("this node is starting: {}", self.progress)),
                );
                Ok(health::readiness_response(
                    &[started],
                    query?.get("verbose").is_some(),
                ))
            }
            // The API keys are in the state, which is not loaded yet.
            "/metrics" if self.metrics_public => Ok(health::metrics_response(&self.telemetry)),
            _ => {
                let problem = Problem::new(
                    Kind::NodeStale,
                    format!(
                        "this node is starting ({}); retry, or use another node",
                        self.progress
                    ),
                );
                let is_idempotent =
                    route.effect.is_write() && request.headers().contains_key(&IDEMPOTENCY_KEY);
                Err(if is_idempotent {
                    problem.with_earlier_attempt_warning()
                } else {
                    problem
                })
            }
        }
    }
}
