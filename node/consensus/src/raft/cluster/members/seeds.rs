//! Finds other nodes through the addresses in this node's settings.

use crate::machine::lookup_host;
use crate::raft::peers::handshake::{CONNECT_TIMEOUT_MS, dial};
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{ConnectionKind, Hello, WireError, with_timeout};
use futures::future::join_all;
use std::collections::BTreeSet;

/// Returns the addresses in `cluster.peers` and `cluster.join`. A name in `cluster.join` can stand
/// for several nodes.
pub(super) async fn seed_addresses(local: &LocalNode) -> BTreeSet<String> {
    let settings = &local.settings;
    let resolved = join_all(settings.join.iter().map(|name| resolve(name))).await;
    let peers = settings.peers.iter().map(|peer| peer.peer.clone());
    let addresses = resolved.into_iter().flatten().chain(peers);
    addresses
        .filter(|address| *address != settings.advertised.peer)
        .collect()
}

async fn resolve(name: &str) -> Vec<String> {
    let lookup = async { Ok(lookup_host(name).await?.collect::<Vec<_>>()) };
    let addresses = with_timeout(CONNECT_TIMEOUT_MS, lookup)
        .await
        .unwrap_or_default();
    let v4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
    // Keep the name of a single host. If the lookup failed, connecting to the name reports why.
    if v4_count <= 1 && addresses.len() - v4_count <= 1 {
        return vec![name.to_owned()];
    }
    addresses.iter().map(ToString::to_string).collect()
}

/// The result of a handshake with each seed address, except this node's.
pub(super) struct Survey(pub(super) Vec<(String, Result<Hello, WireError>)>);

impl Survey {
    pub(super) async fn take(local: &LocalNode) -> Self {
        let probes = seed_addresses(local)
            .await
            .into_iter()
            .map(|address| async move {
                let result = dial(local, None, &address, ConnectionKind::Calls).await;
                (address, result.map(|peer| peer.hello))
            });
        let mut results = join_all(probes).await;
        results.retain(|(_, result)| !matches!(result, Err(WireError::ReachedSelf)));
        Self(results)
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
