//! A test cluster with an application and an operator.

use super::entry_points::{Caller, Login, Origin, SessionClient, expect_string};
use super::provider::{add_provider_request, provider_settings};
use super::request::Request;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_until;
use cluster_tests::mock::ALLOW_LOOPBACK;
use curfew_verifier::Verifier;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";

pub(super) struct Fixture {
    pub(super) cluster: TestCluster,
    /// Credentials for the `shop` application, with the root key as the operator key.
    pub(super) shop: Caller,
}

impl Fixture {
    pub(super) fn plan(row: &str, nodes: u64, max_staleness_ms: u64) -> ClusterPlan {
        ClusterPlan::new(&format!("guarantees-{row}"), nodes)
            .redis(&[])
            .settings(crate::SHORT_LOG)
            .settings(ALLOW_LOOPBACK)
            .settings(&format!("[policy]\nmax_staleness_ms = {max_staleness_ms}"))
    }

    pub(super) fn new(row: &str, nodes: u64) -> Self {
        Self::from_plan(Self::plan(row, nodes, MAX_STALENESS_MS))
    }

    pub(super) fn from_plan(plan: ClusterPlan) -> Self {
        let cluster = TestCluster::launch_with(plan);
        let shop = add_application(&cluster, "shop");
        Self { cluster, shop }
    }

    pub(super) fn client(&self, origin: impl Into<Origin>, node: u64) -> SessionClient<'_> {
        let Origin {
            entry_point,
            has_id_token,
        } = origin.into();
        SessionClient {
            cluster: &self.cluster,
            caller: &self.shop,
            entry_point,
            node,
            has_id_token,
        }
    }

    /// Starts a session for a new user.
    #[track_caller]
    pub(super) fn login(&self, origin: impl Into<Origin>, node: u64) -> Login {
        self.client(origin, node).start(&new_user())
    }

    #[track_caller]
    pub(super) fn leader_and_follower(&self) -> (u64, u64) {
        let leader = self.cluster.wait_all_fresh();
        (leader, 1 + leader % 3)
    }

    /// Starts a verifier that follows only `node` with the shop's API key. It accepts any audience,
    /// so it rejects another application's JWT only after a revocation.
    #[track_caller]
    pub(super) fn start_verifier(&self, node: u64) -> Verifier {
        let verifier = Verifier::builder()
            .nodes([format!("http://{}", self.cluster.api(node))])
            .api_key(self.shop.key.clone())
            .issuer(ISSUER)
            .any_audience()
            .start()
            .expect("a verifier starts");
        wait_until("the verifier is fresh", || match verifier.status() {
            status if status.fresh && status.keys > 0 => Ok(()),
            status => Err(format!("{status:?}")),
        });
        verifier
    }
}

/// Returns a user ID that is not a substring of any other.
pub(super) fn new_user() -> String {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    format!("user-{:05}", NEXT_ID.fetch_add(1, Ordering::Relaxed))
}

/// Builds a request to node 1, authenticated with the root key.
pub(super) fn admin_request(cluster: &TestCluster, method: &str, path: &str) -> Request {
    Request::new(cluster.admin(1), method, path).bearer(cluster.root_key())
}

/// Adds an application, and a provider with the same name.
#[track_caller]
pub(super) fn add_application(cluster: &TestCluster, name: &str) -> Caller {
    let request =
        admin_request(cluster, "POST", "/admin/v1/applications").json(&json!({"name": name}));
    let caller = caller_from_response(cluster, name, &request.expect_status(201));
    add_provider_request(cluster, &provider_settings(&caller)).expect_status(201);
    caller
}

/// Builds a caller from a response that contains a new API key.
#[track_caller]
pub(super) fn caller_from_response(
    cluster: &TestCluster,
    application: &str,
    response: &Value,
) -> Caller {
    cluster.recorder().secrets.add_from_response(response);
    Caller {
        application: application.to_owned(),
        key: expect_string(&response["key"]),
        operator_key: cluster.root_key().to_owned(),
        console_login: sign_in(cluster, cluster.root_key())
            .expect("the root key opens the console"),
        device_token: None,
        provider: application.to_owned(),
    }
}

/// Signs in to the console. Returns the cookie and the console secret, or the error's status and
/// code.
#[track_caller]
pub(super) fn sign_in(cluster: &TestCluster, key: &str) -> Result<(String, String), String> {
    let request = Request::new(cluster.admin(1), "POST", "/console/session").bearer(key);
    let response = request
        .header("Sec-Fetch-Site", "same-origin")
        .send_with_retry();
    let cookie = response
        .header("set-cookie")
        .and_then(|header| header.split(';').next());
    cookie
        .zip(response.header("curfew-console-secret"))
        .map(|(cookie, secret)| (cookie.to_owned(), secret.to_owned()))
        .ok_or_else(|| response.verdict())
}

/// Waits until verifying the session's original JWT returns `expected`.
#[track_caller]
pub(super) fn wait_for_verifier_result(
    verifier: &Verifier,
    login: &Login,
    expected: Result<(), &str>,
) {
    wait_until(&format!("{expected:?} for {login:?}"), || {
        match verifier
            .verify(&login.jwt)
            .map(drop)
            .map_err(|error| error.code().to_owned())
        {
            result if result == expected.map_err(str::to_owned) => Ok(()),
            result => Err(format!("{result:?}")),
        }
    });
}
