//! An in-process verifier that connects to each node through a dedicated proxy.

use cluster_tests::client::{StartedSession, WriteOutcome};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use cluster_tests::history::{HistoryLine, Operation, OperationOutcome};
use cluster_tests::load::tries::{CredentialReader, NOT_A_NODE};
use cluster_tests::proxy::{LinkState, ProxyLink};
use curfew_verifier::{Builder, Refused, Status, Verifier};
use serde_json::json;
use std::time::Duration;

pub(crate) const PACE: Duration = Duration::from_millis(2);

/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";

pub(crate) struct ProxiedVerifier<'a> {
    cluster: &'a TestCluster,
    name: String,
    number: u64,
    fronts: Vec<ProxyLink>,
    verifier: Verifier,
}

impl<'a> ProxiedVerifier<'a> {
    /// Starts a verifier and waits until it is fresh.
    #[track_caller]
    pub(crate) fn ready(cluster: &'a TestCluster, number: u64) -> Self {
        Self::built(cluster, number, |it| it).wait_fresh()
    }

    /// Starts a customized verifier without waiting for it to become fresh.
    #[track_caller]
    pub(crate) fn built(
        cluster: &'a TestCluster,
        number: u64,
        set: impl FnOnce(Builder) -> Builder,
    ) -> Self {
        let any = "127.0.0.1:0".parse().expect("an address");
        let fronts: Vec<ProxyLink> = (1..=3)
            .map(|id| ProxyLink::open(any, cluster.api(id).parse().expect("an address")))
            .collect();
        let name = format!("verifier-{number}");
        let nodes = fronts.iter().map(|it| format!("http://{}", it.address()));
        let builder = Verifier::builder()
            .nodes(nodes)
            .api_key(key(cluster, &name))
            .issuer(ISSUER);
        let verifier = set(builder).start().expect("a verifier starts");
        Self {
            cluster,
            name,
            number: NOT_A_NODE + number,
            fronts,
            verifier,
        }
    }

    #[track_caller]
    pub(crate) fn wait_fresh(self) -> Self {
        self.fresh();
        self
    }

    /// Waits until the verifier is fresh and has keys.
    #[track_caller]
    pub(crate) fn fresh(&self) {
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
    pub(crate) fn try_it(&self, session: &StartedSession) -> Result<(), Refused> {
        let t0 = now_us();
        let verdict = self.verifier.verify(&session.jwt).map(drop);
        let ending = match &verdict {
            Ok(()) => OperationOutcome::Accepted,
            Err(refused) => OperationOutcome::Refused {
                code: refused.code().to_owned(),
            },
        };
        let operation = Operation::Read {
            session: session.session.clone(),
            strict: false,
        };
        self.cluster.recorder().add(HistoryLine {
            client: self.name.clone(),
            node: self.number,
            operation,
            t0,
            t1: now_us(),
            ending,
        });
        verdict
    }

    /// Returns a reader that calls `verify` in a loop.
    pub(crate) fn reader(&self) -> CredentialReader<'_> {
        CredentialReader::new(&self.name, PACE, |session| drop(self.try_it(session)))
    }

    pub(crate) fn set(&self, state: LinkState) {
        self.fronts.iter().for_each(|it| it.set(state));
    }

    /// Sets the link state of feed streams only, leaving other connections unaffected.
    pub(crate) fn set_streams(&self, state: LinkState) {
        self.fronts.iter().for_each(|it| it.set_streams(state));
    }
}

/// Creates an API key that may only follow the feed.
#[track_caller]
fn key(cluster: &TestCluster, name: &str) -> String {
    let client = cluster.client("keys for verifiers");
    let body = json!({"name": name, "scopes": ["revocations:read"]});
    let made = wait_until(&format!("a key for {name}"), || {
        match client.admin(1, "POST", "/admin/v1/api-keys", Some(&body)) {
            WriteOutcome::Done(answer) => Ok(answer),
            other => Err(format!("{other:?}")),
        }
    });
    // Wait for the key to replicate, or a lagging node would reject the verifier.
    (1..=3).for_each(|node| cluster.applied(node, made.index().expect("a write has a position")));
    made.body["key"].as_str().expect("a key").to_owned()
}
