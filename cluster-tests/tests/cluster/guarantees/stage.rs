//! A test cluster with an application and an operator.

use super::provider::{add_provider, settings_of};
use super::request::Request;
use super::ways::{Caller, Login, Origin, Via, text};
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::wait_until;
use cluster_tests::mock::ALLOW_LOOPBACK;
use curfew_verifier::Verifier;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";

pub(super) struct Stage {
    pub(super) cluster: TestCluster,
    /// Credentials for the `shop` application, with the root key as the operator key.
    pub(super) shop: Caller,
}

impl Stage {
    pub(super) fn plan(row: &str, nodes: u64, max_staleness_ms: u64) -> ClusterPlan {
        ClusterPlan::new(&format!("guarantees-{row}"), nodes)
            .redis(&[])
            .settings(crate::SHORT_LOG)
            .settings(ALLOW_LOOPBACK)
            .settings(&format!("[policy]\nmax_staleness_ms = {max_staleness_ms}"))
    }

    pub(super) fn new(row: &str, nodes: u64) -> Self {
        Self::formed(Self::plan(row, nodes, MAX_STALENESS_MS))
    }

    pub(super) fn formed(plan: ClusterPlan) -> Self {
        let cluster = TestCluster::formed_as(plan);
        let shop = add_application(&cluster, "shop");
        Self { cluster, shop }
    }

    pub(super) fn via(&self, way: impl Into<Origin>, node: u64) -> Via<'_> {
        let Origin { way, has_id_token } = way.into();
        Via {
            cluster: &self.cluster,
            caller: &self.shop,
            way,
            node,
            has_id_token,
        }
    }

    /// Starts a session for a new user.
    #[track_caller]
    pub(super) fn login(&self, origin: impl Into<Origin>, node: u64) -> Login {
        self.via(origin, node).start(&new_user())
    }

    #[track_caller]
    pub(super) fn roles(&self) -> (u64, u64) {
        let leader = self.cluster.all_fresh();
        (leader, 1 + leader % 3)
    }

    /// Starts a verifier that follows only `node` with the shop's API key. It accepts any audience,
    /// so it rejects another application's JWT only after a revocation.
    #[track_caller]
    pub(super) fn verifier(&self, node: u64) -> Verifier {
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
    static LAST: AtomicU64 = AtomicU64::new(0);
    format!("user-{:05}", LAST.fetch_add(1, Ordering::Relaxed))
}

/// Builds a request to node 1, authenticated with the root key.
pub(super) fn admin(cluster: &TestCluster, method: &str, path: &str) -> Request {
    Request::new(cluster.admin(1), method, path).bearer(cluster.root_key())
}

/// Adds an application, and a provider with the same name.
#[track_caller]
pub(super) fn add_application(cluster: &TestCluster, name: &str) -> Caller {
    let added = admin(cluster, "POST", "/admin/v1/applications").json(&json!({"name": name}));
    let caller = with_key(cluster, name, &added.expect(201));
    add_provider(cluster, &settings_of(&caller)).expect(201);
    caller
}

/// Builds a caller from a response that contains a new API key.
#[track_caller]
pub(super) fn with_key(cluster: &TestCluster, application: &str, shown: &Value) -> Caller {
    cluster.recorder().secrets.learn_from(shown);
    Caller {
        application: application.to_owned(),
        key: text(&shown["key"]),
        operator: cluster.root_key().to_owned(),
        cookie: sign_in(cluster, cluster.root_key()).expect("the root key opens the console"),
        device: None,
        provider: application.to_owned(),
    }
}

/// Signs in to the console. Returns the cookie, or the error's status and code.
#[track_caller]
pub(super) fn sign_in(cluster: &TestCluster, key: &str) -> Result<String, String> {
    let request = Request::new(cluster.admin(1), "POST", "/console/session").bearer(key);
    let answer = request
        .header("Sec-Fetch-Site", "same-origin")
        .ask_until_applied();
    let cookie = answer
        .header("set-cookie")
        .and_then(|it| it.split(';').next());
    cookie.map(str::to_owned).ok_or_else(|| answer.verdict())
}

/// Waits until verifying the session's original JWT returns `expected`.
#[track_caller]
pub(super) fn verifier_says(verifier: &Verifier, login: &Login, wanted: Result<(), &str>) {
    wait_until(&format!("{wanted:?} for {login:?}"), || {
        match verifier
            .verify(&login.jwt)
            .map(drop)
            .map_err(|refused| refused.code().to_owned())
        {
            said if said == wanted.map_err(str::to_owned) => Ok(()),
            said => Err(format!("{said:?}")),
        }
    });
}
