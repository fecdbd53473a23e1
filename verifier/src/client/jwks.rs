//! Fetches the key set at startup, when the keys change, when a JWT specifies an unknown key, and
//! every five minutes.

use super::Shared;
use super::http::{HEAD_MAX, HEAD_MIN};
use super::nodes::PAUSE_MAX;
use super::url::url;
use super::{chance, wait};
use crate::{Fact, JWKS_MAX_BYTES, feed};
use std::sync::Arc;
use std::time::Duration;

const AGAIN: Duration = Duration::from_secs(300);
/// The initial retry delay, which doubles after each failure.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Keeps the key set up to date indefinitely. Refresh requests that arrive during a fetch are
/// merged into one additional fetch.
pub(super) async fn keep(shared: Shared, nodes: Arc<[Arc<str>]>) {
    let (mut retry, mut head) = (RETRY_MIN, HEAD_MIN);
    loop {
        let fetched = fetch(&shared, &nodes, head).await;
        match fetched {
            Fetched::Keys(keys) | Fetched::OfStale(keys) => {
                shared.common.say(&Fact::KeysFetched { keys });
                shared.look();
            }
            Fetched::Nothing => shared.common.say(&Fact::KeysMissing),
            Fetched::Outdated => continue,
        }
        shared.common.has_looked();
        let pause = if matches!(fetched, Fetched::Keys(_)) {
            (retry, head) = (RETRY_MIN, HEAD_MIN);
            AGAIN
        } else {
            let pause = retry;
            // Retry sooner if there are no keys, because every JWT is being rejected.
            let retry_max = if shared.common.core.keys().is_empty() {
                PAUSE_MAX
            } else {
                RETRY_MAX
            };
            (retry, head) = ((retry * 2).min(retry_max), (head * 2).min(HEAD_MAX));
            pause
        };
        tokio::select! {
            () = wait::sleep(chance::about(pause)) => {}
            () = shared.keys_wanted.notified() => {}
        }
    }
}

#[derive(Clone, Copy)]
enum Fetched {
    /// A key set with this many keys was stored.
    Keys(usize),
    /// A key set with this many keys was stored, but it came from a stale node. It may be
    /// incomplete and must be fetched again soon.
    OfStale(usize),
    /// The keys changed during the fetch. The response may be older than the change, or come from
    /// another cluster.
    Outdated,
    /// No node returned a usable key set.
    Nothing,
}

/// Fetches the key set, trying the followed node first because it has any keys that it announced. A
/// stale node's set may be incomplete, so it is used only if the verifier has no keys.
async fn fetch(shared: &Shared, nodes: &[Arc<str>], head: Duration) -> Fetched {
    let (core, mut stale) = (&shared.common.core, None);
    let changes = core.key_changes();
    for node in shared.order(nodes) {
        // Request keys for all algorithms, because old JWTs remain valid after the algorithm
        // changes.
        let Ok(url) = url(node, "/.well-known/jwks.json", &[("alg", "all")]) else {
            continue;
        };
        let answer = shared.http.get_public(url, JWKS_MAX_BYTES, head).await;
        if core.key_changes() != changes {
            return Fetched::Outdated;
        }
        match answer {
            Ok(answer) if answer.status == 200 && answer.stale => stale = Some(answer.body),
            Ok(answer) if answer.status == 200 => match feed::jwks(core, &answer.body) {
                Ok(keys) => return Fetched::Keys(keys),
                Err(why) => shared.common.say(&Fact::KeysUnusable {
                    node: node.clone(),
                    why,
                }),
            },
            Ok(_) | Err(_) => {}
        }
    }
    let stale = stale.filter(|_| core.keys().is_empty());
    let keys = stale.and_then(|body| feed::jwks(core, &body).ok());
    keys.map_or(Fetched::Nothing, Fetched::OfStale)
}
