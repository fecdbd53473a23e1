//! Finds other nodes through the addresses in this node's settings.

use crate::machine::lookup_host;
use crate::raft::peers::handshake::{CONNECT_TIMEOUT_MS, dial};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{ConnectionKind, Hello, WireError, with_timeout};
use futures::future::join_all;
use std::collections::BTreeSet;

/// Returns the addresses in `cluster.peers` and `cluster.join`, except for names that don't resolve.
pub(super) async fn seed_addresses(local: &LocalNode) -> BTreeSet<String> {
    resolve_seeds(local).await.0
}

/// Also returns the failed lookups. A name in `cluster.join` can stand for several nodes.
async fn resolve_seeds(local: &LocalNode) -> (BTreeSet<String>, Vec<Probe>) {
    let settings = &local.settings;
    let mut addresses: BTreeSet<_> = settings
        .peers
        .iter()
        .map(|peer| peer.peer.clone())
        .collect();
    let mut failures = Vec::new();
    let lookups = settings
        .join
        .iter()
        .map(async |name| (name, resolve(name).await));
    for (name, result) in join_all(lookups).await {
        match result {
            Ok(resolved) => addresses.extend(resolved),
            Err(error) => failures.push((name.clone(), Err(error))),
        }
    }
    addresses.remove(&settings.advertised.peer);
    (addresses, failures)
}

async fn resolve(name: &str) -> Result<Vec<String>, WireError> {
    let lookup = async { Ok(lookup_host(name).await?.collect::<Vec<_>>()) };
    let addresses = with_timeout(CONNECT_TIMEOUT_MS, lookup).await?;
    let v4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
    Ok(match (v4_count, addresses.len() - v4_count) {
        (0, 0) => return Err(std::io::Error::other("the name has no IP address").into()),
        // Keep the name of a single host, whose address may change.
        (0 | 1, 0 | 1) => vec![name.to_owned()],
        _ => addresses.iter().map(ToString::to_string).collect(),
    })
}

type Probe = (String, Result<Hello, WireError>);

/// The result of a handshake with each seed address, except this node's. A failed lookup counts as
/// a node that didn't respond.
pub(super) struct Survey(pub(super) Vec<Probe>);

impl Survey {
    pub(super) async fn take(local: &LocalNode) -> Self {
        let (addresses, mut results) = resolve_seeds(local).await;
        let probes = addresses.into_iter().map(|address| async move {
            let result = dial(local, None, &address, ConnectionKind::Calls).await;
            (address, result.map(|peer| peer.hello))
        });
        results.extend(join_all(probes).await);
        results.retain(|(_, result)| !matches!(result, Err(WireError::ReachedSelf)));
        Self(results)
    }

    /// Returns the hello of each authenticated node, including those that have this node's ID.
    pub(super) fn hellos(&self) -> impl Iterator<Item = &Hello> {
        self.0.iter().filter_map(|(_, result)| match result {
            Ok(hello) => Some(hello),
            Err(WireError::SameId(_, hello)) => Some(&**hello),
            Err(_) => None,
        })
    }

    /// Describes an address at which no node has confirmed that it is empty.
    pub(super) fn possible_survivor(&self) -> Option<String> {
        self.0.iter().find_map(|(address, result)| {
            let hello = match result {
                Ok(hello) => hello,
                Err(WireError::SameId(_, hello)) => hello,
                Err(error) if error.rejection_reason().is_some() => return Some(error.to_string()),
                Err(error) => return Some(format!("{address} did not respond: {error}")),
            };
            (!hello.is_empty).then(|| format!("{address} is not empty"))
        })
    }

    /// Whether any node has `local` in its membership.
    pub(super) fn lists(&self, local: &LocalNode) -> bool {
        let mut hellos = self.0.iter().filter_map(|(_, result)| result.as_ref().ok());
        hellos.any(|hello| {
            hello
                .members
                .contains(&(local.node_id(), local.store_uuid()))
        })
    }

    /// Returns the reason of a node that rejected this one.
    pub(super) fn rejection(&self) -> Option<&str> {
        self.0
            .iter()
            .find_map(|(_, result)| result.as_ref().err()?.rejection_reason())
    }

    /// Describes an address at which no node responded.
    pub(super) fn silence(&self) -> Option<String> {
        self.0.iter().find_map(|(address, result)| {
            let error = result
                .as_ref()
                .err()
                .filter(|error| error.rejection_reason().is_none())?;
            Some(format!("{address} did not respond: {error}"))
        })
    }

    pub(super) fn responding_addresses(&self) -> Vec<String> {
        let responding = self.0.iter().filter(|(_, result)| {
            result
                .as_ref()
                .err()
                .is_none_or(|error| error.rejection_reason().is_some())
        });
        responding.map(|(address, _)| address.clone()).collect()
    }
}
