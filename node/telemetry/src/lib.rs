//! Logging to standard error, and Prometheus metrics.
//!
//! Other crates emit log events and the metrics listed in [`names`], and this crate collects them.
//! It has no HTTP server: the `/metrics` handler calls [`Telemetry::render`].

#![forbid(unsafe_code)]

mod fields;
mod logs;
mod messages;
pub mod names;
mod output;
pub mod spans;
mod stdio;

pub use logs::{
    LogFormat, LogSettings, WRITES_TARGET, silence_accept_loop, silence_raft, validate_log_level,
};
pub use stdio::{FlushOnDrop, format_fatal, log_fatal, log_fatal_and_close, log_format, print};

use curfew_platform::clock::wait;
use curfew_platform::{budget, memory};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How often buffered histogram samples are drained into their buckets between scrapes.
const HISTOGRAM_DRAIN_INTERVAL: Duration = Duration::from_secs(1);
const SECONDS_BUCKETS: &[f64] = &[
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0,
];
const COUNT_BUCKETS: &[f64] = &[
    1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0, 4096.0,
];

/// The global recorder. The `metrics` crate allows only one per process.
static RECORDER: OnceLock<Result<PrometheusHandle, TelemetryError>> = OnceLock::new();

#[derive(Clone, Debug, thiserror::Error)]
pub enum TelemetryError {
    /// A recorder is already installed, or the histogram buckets are invalid.
    #[error("the metrics recorder cannot be installed: {0}")]
    Recorder(String),
    #[error("the thread for logs and metrics cannot be started: {0}")]
    Thread(String),
    #[error("log.level: {0}")]
    Level(String),
}

type ScrapeHook = Box<dyn Fn() + Send + Sync>;

/// A shared handle to this process's metrics.
#[derive(Clone)]
pub struct Telemetry {
    handle: PrometheusHandle,
    scrape_hooks: Arc<Mutex<Vec<ScrapeHook>>>,
}

impl Telemetry {
    /// Sets up logging to standard error and starts recording metrics. Only the first call in a
    /// process changes the configuration.
    pub fn install(settings: &LogSettings) -> Result<Self, TelemetryError> {
        stdio::install(settings)?;
        Self::metrics_only()
    }

    /// Starts recording metrics without setting up logging.
    pub fn metrics_only() -> Result<Self, TelemetryError> {
        let handle = RECORDER.get_or_init(install_recorder).clone()?;
        Ok(Self {
            handle,
            scrape_hooks: Arc::default(),
        })
    }

    /// Registers a hook that runs before each scrape, to update metrics whose values are tracked
    /// elsewhere.
    pub fn on_scrape(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.scrape_hooks.lock().push(Box::new(hook));
    }

    /// Renders all metrics in the Prometheus text format, version 0.0.4.
    pub fn render(&self) -> String {
        for hook in self.scrape_hooks.lock().iter() {
            hook();
        }
        metrics::counter!(names::LOG_LINES_DROPPED_TOTAL).absolute(stdio::dropped_log_lines());
        if let Some(bytes) = memory::resident_bytes() {
            metrics::gauge!(names::MEMORY_BYTES).set(bytes as f64);
        }
        metrics::gauge!(names::WORK_MEMORY_BYTES).set(budget::held() as f64);
        metrics::gauge!(names::WORK_MEMORY_MAX_BYTES).set(budget::capacity() as f64);
        self.handle.render()
    }
}

impl fmt::Debug for Telemetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Telemetry(..)")
    }
}

fn install_recorder() -> Result<PrometheusHandle, TelemetryError> {
    let recorder_error = |error: &dyn fmt::Display| TelemetryError::Recorder(error.to_string());
    let mut builder = PrometheusBuilder::new();
    for metric in names::ALL
        .iter()
        .filter(|metric| metric.kind == names::MetricKind::Histogram)
    {
        let buckets = if metric.name.ends_with("_seconds") {
            SECONDS_BUCKETS
        } else {
            COUNT_BUCKETS
        };
        builder = builder
            .set_buckets_for_metric(Matcher::Full(metric.name.to_owned()), buckets)
            .map_err(|error| recorder_error(&error))?;
    }
    let recorder = builder.build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder).map_err(|error| recorder_error(&error))?;
    names::describe();
    metrics::gauge!(names::BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    spawn_histogram_drain(handle.clone())?;
    Ok(handle)
}

/// Spawns a thread that drains histogram samples, which would otherwise accumulate if the metrics
/// are never scraped.
fn spawn_histogram_drain(handle: PrometheusHandle) -> Result<(), TelemetryError> {
    let drain_loop = move || {
        loop {
            wait::sleep_thread(HISTOGRAM_DRAIN_INTERVAL);
            handle.run_upkeep();
        }
    };
    let result = std::thread::Builder::new()
        .name("metrics-upkeep".to_owned())
        .spawn(drain_loop);
    result
        .map(drop)
        .map_err(|error| TelemetryError::Thread(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rendered_metrics_have_values_and_help() {
        let telemetry = Telemetry::metrics_only().unwrap();
        telemetry.on_scrape(|| metrics::gauge!(names::FEED_SUBSCRIBERS).set(17.0));
        metrics::counter!(names::HTTP_REQUESTS_TOTAL, "listener" => "api", "route" => "/v1/sessions", "method" => "POST", "status" => "201")
            .increment(1);
        metrics::histogram!(names::HTTP_REQUEST_DURATION_SECONDS, "listener" => "api")
            .record(0.003);
        metrics::histogram!(names::STORE_SYNC_ENTRIES).record(17.0);
        let text = telemetry.render();
        for needle in [
            "# HELP curfew_feed_subscribers ",
            "# TYPE curfew_feed_subscribers gauge",
            "curfew_feed_subscribers 17",
            "curfew_http_requests_total{listener=\"api\",route=\"/v1/sessions\",method=\"POST\",status=\"201\"} ",
            "curfew_http_request_duration_seconds_bucket{listener=\"api\",le=\"0.005\"} 1",
            "curfew_store_sync_entries_bucket{le=\"32\"} 1",
            "curfew_build_info{version=",
            "curfew_log_lines_dropped_total 0",
        ] {
            assert!(text.contains(needle), "{needle:?} is not in\n{text}");
        }
        let memory = text.lines().find_map(|line| {
            line.strip_prefix("curfew_memory_bytes ")?
                .parse::<f64>()
                .ok()
        });
        assert!(
            !cfg!(target_os = "linux") || memory.is_some_and(|bytes| bytes > 1e6),
            "{memory:?}"
        );
        assert!(
            Telemetry::metrics_only().is_ok(),
            "a second node in the process shares the recorder"
        );
    }
}
