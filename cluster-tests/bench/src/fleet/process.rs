//! A worker process that runs verifiers.

use super::history::{FleetStatus, History, KillEvent};
use crate::child_process::raise_open_file_limit;
use cluster_tests::clock::{now_us, sleep};
use curfew_verifier::Verifier;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Staggers verifier startup, because real services don't all start at once.
const START_INTERVAL: Duration = Duration::from_millis(10);
/// The open files that a process needs in addition to two connections per verifier.
const EXTRA_OPEN_FILES: u64 = 64;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FleetSettings {
    pub(crate) verifiers: u64,
    pub(crate) nodes: Vec<String>,
    pub(crate) issuer: String,
    pub(crate) api_key: String,
}

struct ObservedVerifier {
    history: Arc<Mutex<History>>,
    _verifier: Verifier,
}

/// Runs verifiers until standard input ends.
pub fn serve() -> Result<(), Box<dyn Error>> {
    let mut lines = std::io::stdin().lines();
    let settings: FleetSettings = serde_json::from_str(&lines.next().ok_or("no settings")??)?;
    let files = 2 * settings.verifiers + EXTRA_OPEN_FILES;
    if raise_open_file_limit() < files {
        return Err(format!("the verifiers need {files} open files; raise ulimit -Hn").into());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let mut verifiers = Vec::new();
    for _ in 0..settings.verifiers {
        verifiers.push(start(&runtime, &settings)?);
        sleep(START_INTERVAL);
    }
    for line in lines {
        let kill: Option<KillEvent> = serde_json::from_str(&line?)?;
        let statuses = verifiers
            .iter()
            .map(|verifier| verifier.history.lock().status(kill.as_ref()));
        println!(
            "{}",
            json!(statuses.fold(FleetStatus::default(), FleetStatus::merge))
        );
    }
    Ok(())
}

fn start(runtime: &Runtime, settings: &FleetSettings) -> Result<ObservedVerifier, Box<dyn Error>> {
    let history = Arc::new(Mutex::new(History::default()));
    let shared_history = history.clone();
    let (verifier, follower) = Verifier::builder()
        .nodes(&settings.nodes)
        .issuer(&settings.issuer)
        .api_key(&settings.api_key)
        .seen_max(16)
        .observer(move |event| shared_history.lock().record(event, now_us()))
        .build()?;
    runtime.spawn(follower.run());
    Ok(ObservedVerifier {
        history,
        _verifier: verifier,
    })
}
