//! Detects third-party JWT libraries and introspection clients that connect directly to this node.
//! They use a single URL, so they cannot fail over if the node goes down.

use crate::request::call::Call;
use actix_web::http::header::HOST;
use std::sync::atomic::Ordering;

/// Records the request if it was addressed to this node rather than to a load balancer.
pub(super) fn record(call: &Call) {
    let node_address = call.shared.cluster.api_address();
    let without_default_port = node_address
        .strip_suffix(":443")
        .or(node_address.strip_suffix(":80"));
    let host = call.header(&HOST).ok().flatten().unwrap_or_default();
    if without_default_port
        .into_iter()
        .chain([node_address])
        .any(|address| address.eq_ignore_ascii_case(host))
    {
        let now = call.shared.cluster.now();
        call.shared.used_directly_at.store(now.0, Ordering::Relaxed);
    }
}
