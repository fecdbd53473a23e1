//! An in-process verifier that connects to each node through a dedicated proxy.

use cluster_tests::client::{StartedSession, WriteOutcome};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use cluster_tests::history::{HistoryEntry, Operation, OperationOutcome};
use cluster_tests::load::readers::{CredentialReader, VERIFIER_ID_BASE};
use cluster_tests::proxy::{LinkState, ProxyLink};
use curfew_verifier::{Builder, Refused, Status, Verifier};
use serde_json::json;
use std::time::Duration;

pub(crate) const READ_INTERVAL: Duration = Duration::from_millis(2);

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";

pub(crate) struct ProxiedVerifier<'a> {
    cluster: &'a TestCluster,
    name: String,
    id: u64,
    proxies: Vec<ProxyLink>,
    verifier: Verifier,
}

impl<'a> ProxiedVerifier<'a> {
    /// Starts a verifier and waits until it is fresh.
    #[track_caller]
    pub(crate) fn start(cluster: &'a TestCluster, number: u64) -> Self {
        Self::spawn_with(cluster, number, |builder| builder).into_fresh()
    }

    /// Starts a customized verifier without waiting for it to become fresh.
    #[track_caller]
    pub(crate) fn spawn_with(
        cluster: &'a TestCluster,
        number: u64,
        configure: impl FnOnce(Builder) -> Builder,
    ) -> Self {
        let listen_address = "127.0.0.1:0".parse().expect("an address");
        let proxies: Vec<ProxyLink> = (1..=3)
            .map(|id| ProxyLink::open(listen_address, cluster.api(id).parse().expect("an address")))
            .collect();
        let name = format!("verifier-{number}");
        let nodes = proxies
            .iter()
            .map(|proxy| format!("http://{}", proxy.address()));
        let builder = Verifier::builder()
            .nodes(nodes)
            .api_key(create_feed_key(cluster, &name))
            .issuer(ISSUER);
        let verifier = configure(builder).start().expect("a verifier starts");
        Self {
            cluster,
            name,
            id: VERIFIER_ID_BASE + number,
            proxies,
            verifier,
        }
    }

    #[track_caller]
    pub(crate) fn into_fresh(self) -> Self {
        self.wait_until_fresh();
        self
    }

    /// Waits until the verifier is fresh and has keys.
    #[track_caller]
    pub(crate) fn wait_until_fresh(&self) {
        wait_until(&format!("{} is fresh", self.name), || {
            let status = self.status();
            if status.fresh && status.keys > 0 {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        });
    }

    pub(crate) fn status(&self) -> Status {
        self.verifier.status()
    }

    /// The verifier's name in the history, which is also the name of its API key.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Verifies the session's initial JWT and records the outcome in the history.
    #[track_caller]
    pub(crate) fn verify(&self, session: &StartedSession) -> Result<(), Refused> {
        let t0 = now_us();
        let result = self.verifier.verify(&session.jwt).map(drop);
        let outcome = match &result {
            Ok(()) => OperationOutcome::Accepted,
            Err(reason) => OperationOutcome::Refused {
                code: reason.code().to_owned(),
            },
        };
        let operation = Operation::Read {
            session: session.id.clone(),
            strict: false,
        };
        self.cluster.recorder().add(HistoryEntry {
            client: self.name.clone(),
            node: self.id,
            operation,
            t0,
            t1: now_us(),
            ending: outcome,
        });
        result
    }

    /// Returns a reader that calls `verify` in a loop.
    pub(crate) fn reader(&self) -> CredentialReader<'_> {
        CredentialReader::new(&self.name, READ_INTERVAL, |session| {
            drop(self.verify(session))
        })
    }

    pub(crate) fn set_link_state(&self, state: LinkState) {
        self.proxies.iter().for_each(|proxy| proxy.set(state));
    }

    /// Sets the link state of feed streams only, leaving other connections unaffected.
    pub(crate) fn set_feed_state(&self, state: LinkState) {
        self.proxies
            .iter()
            .for_each(|proxy| proxy.set_feed_state(state));
    }
}

/// Creates an API key that may only follow the feed.
#[track_caller]
fn create_feed_key(cluster: &TestCluster, name: &str) -> String {
    let client = cluster.client("keys for verifiers");
    let body = json!({"name": name, "scopes": ["revocations:read"]});
    let response = wait_until(&format!("a key for {name}"), || {
        match client.admin_write(1, "POST", "/admin/v1/api-keys", Some(&body)) {
            WriteOutcome::Applied(response) => Ok(response),
            other => Err(format!("{other:?}")),
        }
    });
    // Wait for the key to replicate, or a lagging node would reject the verifier.
    (1..=3).for_each(|node| {
        cluster.wait_applied(node, response.index().expect("a write has a position"))
    });
    response.body["key"].as_str().expect("a key").to_owned()
}
