//! The protocol between nodes: TLS, the handshake, requests, openraft's messages, and invitations.

pub(crate) mod addresses;
pub(crate) mod backoff;
pub(crate) mod calls;
pub(crate) mod comparison;
pub(crate) mod disks;
pub(crate) mod distance;
pub(crate) mod former_cluster;
pub(crate) mod handshake;
pub(crate) mod join;
pub(crate) mod known_peers;
pub(crate) mod local;
pub(crate) mod network;
pub(crate) mod peer_warnings;
pub(crate) mod replication;
pub(crate) mod requests;
pub(crate) mod server;
pub(crate) mod spares;
mod stalls;
pub(crate) mod tls;
pub(crate) mod wire;
