//! The state that the demo page displays: the two devices, the nodes, and the measured logouts.
//!
//! The state lives in this process, so it survives a reload and is shared between tabs.

use super::browser::{DeviceBrowser, SessionWatch, ShopVerdict};
use super::network::Cables;
use super::nodes::{DemoNodes, NODE_COUNT};
use super::plain_jwt::{PlainJwtService, PlainJwtVerdict};
use super::shop::{Shop, us_to_ms};
use curfew_http::types::LeaseWaitView;
use curfew_platform::clock::{BootTime, Clock, wait};
use curfew_verifier::Verifier;
use futures::future::{join, join_all};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const USER: &str = "ada";
const LAPTOP_AGENT: &str = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/537.36 \
                            (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36";
const PHONE_AGENT: &str = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_6 like Mac OS X) AppleWebKit/605.1.15 \
                           (KHTML, like Gecko) Version/18.6 Mobile/15E148 Safari/604.1";
const JWT_RENEW_INTERVAL: Duration = Duration::from_secs(20);

pub(super) struct Scenario {
    pub(super) nodes: Arc<DemoNodes>,
    pub(super) cables: Cables,
    pub(super) console_key: String,
    /// The laptop and the phone.
    browsers: [DeviceBrowser; 2],
    verifiers: [Verifier; 2],
    plain_jwt: PlainJwtService,
    clock: Clock,
    /// Serializes logins and logouts from multiple tabs.
    action_lock: tokio::sync::Mutex<()>,
    logouts: Mutex<LogoutHistory>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ScenarioError {
    #[error("No node could create the session. Try again when two nodes are healthy.")]
    Login,
    #[error("No node confirmed the logout. Try again when two nodes are healthy.")]
    Logout,
}

/// The fault that was active during a logout.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum DemoFault {
    None,
    Killed,
    Cut,
}

#[derive(Clone, Default, Serialize)]
struct LogoutHistory {
    last: Option<DemoLogout>,
    /// The latency of the most recent logout under each fault.
    ms_by_fault: BTreeMap<DemoFault, f64>,
}

/// A logout's timings, measured from when the device sent its request.
#[derive(Clone, Serialize)]
struct DemoLogout {
    #[serde(skip)]
    started_at: BootTime,
    fault: DemoFault,
    /// The time until the last device was rejected.
    ms: f64,
    /// The number of devices rejected.
    devices: usize,
    confirmation: DemoConfirmation,
}

/// Whether the cluster has confirmed that no node and no verifier accepts the sessions.
#[derive(Clone, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum DemoConfirmation {
    Waiting,
    Confirmed {
        ms: f64,
        waited_for: Vec<LeaseWaitView>,
    },
    Failed,
}

/// Everything that the page shows.
#[derive(Serialize)]
pub(super) struct ScenarioView {
    nodes: Vec<NodeView>,
    /// Whether there is a leader and both verifiers follow a healthy node.
    settled: bool,
    laptop: ShopVerdict,
    phone: ShopVerdict,
    /// A plain JWT library's verdict on the phone's JWT.
    ordinary: PlainJwtVerdict,
    logouts: LogoutHistory,
}

#[derive(Serialize)]
struct NodeView {
    id: usize,
    running: bool,
    plugged: bool,
    ready: bool,
    leads: bool,
    console: String,
}

impl NodeView {
    fn is_healthy(&self) -> bool {
        self.running && self.plugged && self.ready
    }
}

impl Scenario {
    pub(super) fn new(
        shops: &[Shop; 2],
        nodes: Arc<DemoNodes>,
        cables: Cables,
        console_key: String,
        clock: Clock,
    ) -> Self {
        let browser =
            |shop: &Shop, agent| DeviceBrowser::new(shop.device, agent, nodes.client.clone());
        Self {
            browsers: [
                browser(&shops[0], LAPTOP_AGENT),
                browser(&shops[1], PHONE_AGENT),
            ],
            verifiers: shops.each_ref().map(|shop| shop.verifier.clone()),
            plain_jwt: PlainJwtService::new(
                nodes.client.clone(),
                nodes.api_urls(),
                &nodes.issuer(),
            ),
            nodes,
            cables,
            console_key,
            clock,
            action_lock: tokio::sync::Mutex::default(),
            logouts: Mutex::default(),
        }
    }

    /// Logs in on both devices, so that the user's first click is the logout.
    pub(super) async fn begin(&self) {
        for index in 0..self.browsers.len() {
            // On failure, the page shows a login button.
            let _ = self.log_in(index).await;
        }
        // Make the plain JWT service fetch its keys while all nodes are up.
        self.plain_jwt.verify(&self.browsers[1].jwt()).await;
    }

    /// Renews the devices' JWTs forever.
    pub(super) async fn run_renewal_loop(&self) {
        loop {
            wait::sleep(JWT_RENEW_INTERVAL).await;
            join_all(self.browsers.iter().map(DeviceBrowser::renew)).await;
        }
    }

    pub(super) fn find_device(&self, name: &str) -> Option<usize> {
        let mut browsers = self.browsers.iter();
        browsers.position(|browser| browser.device.name.eq_ignore_ascii_case(name))
    }

    /// Logs in on a device, unless it is already logged in.
    pub(super) async fn log_in(&self, index: usize) -> Result<(), ScenarioError> {
        let _guard = self.action_lock.lock().await;
        let browser = &self.browsers[index];
        if browser.verdict().await.user.is_some() {
            return Ok(());
        }
        browser.log_in(USER).await.ok_or(ScenarioError::Login)
    }

    /// Logs out everywhere and returns once the verifiers reject both devices. The confirmation may
    /// arrive later if it must wait for an unresponsive node's lease to expire.
    pub(super) async fn log_out_everywhere(
        self: Arc<Self>,
        from: usize,
    ) -> Result<(), ScenarioError> {
        let _guard = self.action_lock.lock().await;
        let watches = join_all(self.browsers.iter().map(DeviceBrowser::watch)).await;
        if watches[from].is_none() {
            // Another tab already logged out, or the shop cannot verify JWTs. The page displays
            // both cases.
            return Ok(());
        }
        let fault = self.current_fault();
        let started_at = self.clock.boot();
        let scenario = self.clone();
        let confirm_task =
            tokio::spawn(async move { scenario.confirm_logout(from, started_at).await });
        let rejections = watches
            .into_iter()
            .map(|watch| self.ms_until_rejected(watch, started_at));
        let devices_ms: Vec<_> = join_all(rejections).await.into_iter().flatten().collect();
        let ms = devices_ms
            .iter()
            .copied()
            .reduce(f64::max)
            .ok_or(ScenarioError::Logout)?;
        let confirmation = DemoConfirmation::Waiting;
        let mut logouts = self.logouts();
        logouts.ms_by_fault.insert(fault, ms);
        logouts.last = Some(DemoLogout {
            started_at,
            fault,
            ms,
            devices: devices_ms.len(),
            confirmation,
        });
        let scenario = self.clone();
        tokio::spawn(async move {
            let confirmation = confirm_task.await.unwrap_or(DemoConfirmation::Failed);
            if let Some(last) = scenario
                .logouts()
                .last
                .as_mut()
                .filter(|last| last.started_at == started_at)
            {
                last.confirmation = confirmation;
            }
        });
        Ok(())
    }

    async fn confirm_logout(&self, from: usize, started_at: BootTime) -> DemoConfirmation {
        match self.browsers[from].log_out_everywhere().await {
            Some(response) => DemoConfirmation::Confirmed {
                ms: self.ms_since(started_at),
                waited_for: response.waited_for,
            },
            None => DemoConfirmation::Failed,
        }
    }

    async fn ms_until_rejected(
        &self,
        watch: Option<SessionWatch>,
        started_at: BootTime,
    ) -> Option<f64> {
        watch?
            .wait_for_revocation()
            .await
            .then(|| self.ms_since(started_at))
    }

    /// Collects the current state from the nodes, both shops, and the plain JWT service.
    pub(super) async fn view(&self) -> ScenarioView {
        let nodes = self.node_views().await;
        // Read the logouts first, so that a new measurement never appears with a device still
        // logged in.
        let logouts = self.logouts().clone();
        let [laptop, phone] = &self.browsers;
        let ordinary = self.plain_jwt.verify(&phone.jwt()).await;
        let (laptop, phone) = join(laptop.verdict(), phone.verdict()).await;
        ScenarioView {
            settled: self.is_settled(&nodes),
            nodes,
            laptop,
            phone,
            ordinary,
            logouts,
        }
    }

    async fn node_views(&self) -> Vec<NodeView> {
        let health = self.nodes.health().await;
        let processes = self.nodes.process_ids();
        let unplugged = self.cables.unplugged();
        let followers = |id| health.iter().filter(|node| node.leader == Some(id)).count();
        let view = |index: usize| NodeView {
            id: index + 1,
            running: processes[index].is_some(),
            plugged: !unplugged[index],
            ready: health[index].is_ready,
            leads: health[index].leader == Some(index + 1) && followers(index + 1) > NODE_COUNT / 2,
            console: self.nodes.console_url(index),
        };
        (0..NODE_COUNT).map(view).collect()
    }

    fn is_settled(&self, nodes: &[NodeView]) -> bool {
        let urls = self.nodes.api_urls();
        let is_healthy = |url: &str| {
            nodes
                .iter()
                .zip(&urls)
                .any(|(node, node_url)| node_url == url && node.is_healthy())
        };
        let mut statuses = self.verifiers.iter().map(Verifier::status);
        nodes.iter().any(|node| node.leads && node.is_healthy())
            && statuses.all(|status| status.fresh && status.node.as_deref().is_some_and(is_healthy))
    }

    fn current_fault(&self) -> DemoFault {
        if self.nodes.process_ids().contains(&None) {
            DemoFault::Killed
        } else if self.cables.unplugged().contains(&true) {
            DemoFault::Cut
        } else {
            DemoFault::None
        }
    }

    fn ms_since(&self, started_at: BootTime) -> f64 {
        us_to_ms(self.clock.boot().us_since(started_at))
    }

    fn logouts(&self) -> MutexGuard<'_, LogoutHistory> {
        self.logouts.lock()
    }
}
