//! The protocol between nodes: TLS, the handshake, requests, openraft's messages, and invitations.

pub(crate) mod addresses;
pub(crate) mod backoff;
pub(crate) mod disk_history;
pub(crate) mod former_cluster;
pub(crate) mod handshake;
pub(crate) mod holders;
pub(crate) mod join;
pub(crate) mod known_peers;
pub(crate) mod latency;
pub(crate) mod local_node;
pub(crate) mod network;
pub(crate) mod peer_warnings;
pub(crate) mod replication;
mod replication_stalls;
pub(crate) mod requests;
pub(crate) mod rpc;
pub(crate) mod server;
pub(crate) mod spare_connections;
pub(crate) mod state_comparison;
pub(crate) mod tls;
pub(crate) mod wire;
