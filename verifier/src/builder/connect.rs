//! Starts a verifier, and explains why if it doesn't become ready.

use super::Builder;
use crate::client::timeout;
use crate::{BuildError, Fact, Loss, Verifier};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The latest failure of each node, if any.
type Failures = BTreeMap<Arc<str>, Option<Loss>>;

impl Builder {
    /// Like [`start`](Self::start), but waits until the verifier is ready. It needs a tokio runtime.
    ///
    /// # Errors
    /// Returns [`BuildError::Connect`] after 30 seconds. If the API key is rejected or a
    /// certificate is not trusted, it fails as soon as it has tried every node.
    pub async fn connect(self) -> Result<Verifier, BuildError> {
        let nodes = self.parse_addresses()?.into_iter();
        let (sender, mut failures) =
            watch::channel::<Failures>(nodes.map(|node| (node, None)).collect());
        let observer = self.observer.clone();
        let record_failure = move |event: &Fact| {
            if let Some((node, failure)) = connection_state(event) {
                sender.send_modify(|failures| drop(failures.insert(node.clone(), failure)));
            }
            observer(event);
        };
        let verifier = self.observer(record_failure).start()?;
        let is_ready = async {
            tokio::select! {
                is_ready = verifier.ready() => is_ready,
                _ = failures.wait_for(is_misconfigured) => false,
            }
        };
        if timeout(CONNECT_TIMEOUT, is_ready).await == Some(true) {
            return Ok(verifier);
        }
        let reasons: Vec<_> = failures.borrow().iter().map(describe).collect();
        Err(BuildError::Connect(reasons.join("; ")))
    }
}

fn connection_state(event: &Fact) -> Option<(&Arc<str>, Option<Loss>)> {
    match event {
        Fact::Connected { node } => Some((node, None)),
        Fact::Lost { node, why } => Some((node, Some(why.clone()))),
        Fact::KeyRefused { node, status } => Some((node, Some(Loss::Status(*status)))),
        _ => None,
    }
}

fn is_misconfigured(failures: &Failures) -> bool {
    let is_permanent = |failure| matches!(failure, &Loss::Tls(_) | &Loss::Status(401 | 403));
    failures.values().all(Option::is_some) && failures.values().flatten().any(is_permanent)
}

fn describe((node, failure): (&Arc<str>, &Option<Loss>)) -> String {
    match failure {
        Some(Loss::Status(401)) => format!("{node} rejected the API key (check CURFEW_API_KEY)"),
        Some(Loss::Status(403)) => {
            format!("{node} requires an API key with the revocations:read scope")
        }
        Some(Loss::Tls(fault)) => format!("{node}: {fault} (check CURFEW_URL and CURFEW_CA_FILE)"),
        Some(failure) => format!("{node}: {failure}"),
        None => {
            format!("{node} has not provided current keys and revocations (run `curfew doctor`)")
        }
    }
}
