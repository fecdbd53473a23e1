//! Many verifiers of the library in this process. Each notes when it applies a revocation.

use super::NoFigure;
use super::process;
use crate::clock::now_us;
use crate::cluster::{PATIENCE, TestCluster};
use crate::facts::wait_for;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_verifier::{Fact, Refused, Verifier};
use serde_json::Value;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::runtime::Runtime;

/// How many JWTs each verifier remembers.
const SEEN_MAX: usize = 16;

/// The log index of the latest revocation that a verifier has applied, and when it did.
type LatestRevocation = Arc<Mutex<(u64, u64)>>;

/// Verifiers that follow the feed until this is dropped.
#[derive(Debug)]
pub struct Followers {
    each: Vec<(Verifier, LatestRevocation)>,
    _runtime: Runtime,
}

impl Followers {
    /// Starts `count` verifiers, and waits until all accept `jwt`.
    ///
    /// # Errors
    /// When a verifier cannot be built.
    ///
    /// # Panics
    /// When they do not accept the JWT in time.
    pub fn connect(cluster: &TestCluster, count: u64, jwt: &str) -> Result<Self, NoFigure> {
        process::allow_many_files();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()?;
        let issuer = issuer(jwt).ok_or_else(|| NoFigure::because("a JWT has no issuer"))?;
        let url = |id| format!("http://{}", cluster.api(id));
        let nodes: Vec<String> = cluster.running().into_iter().map(url).collect();
        let mut each = Vec::new();
        for _ in 0..count {
            let latest = LatestRevocation::default();
            let (verifier, follower) = Verifier::builder()
                .nodes(&nodes)
                .api_key(cluster.root_key())
                .issuer(&issuer)
                .any_audience()
                .seen_max(SEEN_MAX)
                .observer(observer(latest.clone()))
                .build()
                .map_err(|error| {
                    NoFigure::because(format!("a verifier cannot be built: {error}"))
                })?;
            runtime.spawn(follower.run());
            each.push((verifier, latest));
        }
        let followers = Self {
            each,
            _runtime: runtime,
        };
        followers.until_accepted(jwt);
        Ok(followers)
    }

    /// Waits until each verifier has accepted the JWT.
    ///
    /// # Panics
    /// When one does not in time.
    pub fn until_accepted(&self, jwt: &str) {
        for (verifier, _) in &self.each {
            wait_for("a verifier that accepts a new JWT", PATIENCE, || {
                verifier.verify(jwt).ok()
            });
        }
    }

    /// When the last verifier applied the revocation with this log index. Checks afterwards that all
    /// refuse the JWT as revoked, so that the checks do not delay any of them.
    ///
    /// # Errors
    /// When a verifier has another verdict.
    ///
    /// # Panics
    /// When one does not apply the revocation in time.
    pub fn refused_us(&self, index: u64, jwt: &str) -> Result<u64, NoFigure> {
        let applied_us = |(_, latest): &(Verifier, LatestRevocation)| {
            wait_for("a verifier that applies the revocation", PATIENCE, || {
                let (applied, at_us) = *latest.lock().unwrap_or_else(PoisonError::into_inner);
                (applied >= index).then_some(at_us)
            })
        };
        let last_us = self.each.iter().map(applied_us).max().unwrap_or_default();
        for (verifier, _) in &self.each {
            // A stale verifier refuses every JWT, which does not show that it knows the revocation.
            let verdict = wait_for("a fresh verifier", PATIENCE, || {
                Some(verifier.verify(jwt).err())
                    .filter(|it| !matches!(it, Some(Refused::Stale { .. })))
            });
            if !matches!(verdict, Some(Refused::Revoked)) {
                let verdict = verdict.map_or_else(|| "accepted".to_owned(), |it| it.to_string());
                return Err(NoFigure::because(format!(
                    "a verifier's verdict on a revoked JWT: {verdict}"
                )));
            }
        }
        Ok(last_us)
    }
}

fn observer(latest: LatestRevocation) -> impl Fn(&Fact) + Send + Sync {
    move |fact| {
        if let Fact::Revoked { index, .. } = fact {
            *latest.lock().unwrap_or_else(PoisonError::into_inner) = (*index, now_us());
        }
    }
}

fn issuer(jwt: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    claims["iss"].as_str().map(str::to_owned)
}
