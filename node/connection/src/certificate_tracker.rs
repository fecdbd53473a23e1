//! Tracks the certificates that this node's listeners currently serve, and failed handshakes.

use super::tls::{HandshakeFailures, IssuedCertificate, ListenerTls, ReloadFn};
use arc_swap::ArcSwap;
use curfew_model::domain::Validity;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub struct CertificateTracker {
    sources: Vec<(&'static str, ValiditySource)>,
    /// Failed handshakes on the `api` listener, which identity providers connect to.
    pub api_failures: HandshakeFailures,
}

enum ValiditySource {
    Files(Arc<ArcSwap<Validity>>),
    Issued(IssuedCertificate),
}

impl CertificateTracker {
    /// Starts tracking a listener's certificate, including later replacements. The listener must
    /// use the returned configuration.
    pub fn track(
        &mut self,
        listener: &'static str,
        tls: Option<ListenerTls>,
    ) -> Option<ListenerTls> {
        let (source, tls) = match tls? {
            ListenerTls::Issued(issued) => (
                ValiditySource::Issued(issued.clone()),
                ListenerTls::Issued(issued),
            ),
            ListenerTls::Files {
                certificate,
                reload,
            } => {
                let validity = Arc::new(ArcSwap::from_pointee(certificate.validity()));
                let reload = with_validity_tracking(reload, validity.clone());
                (
                    ValiditySource::Files(validity),
                    ListenerTls::Files {
                        certificate,
                        reload,
                    },
                )
            }
        };
        self.sources.push((listener, source));
        Some(tls)
    }

    /// Returns the validity period of each listener's certificate, or `None` for a listener that
    /// has no certificate yet.
    pub fn validity_by_listener(&self) -> BTreeMap<String, Option<Validity>> {
        let current_validity = |source: &ValiditySource| match source {
            ValiditySource::Files(validity) => Some(**validity.load()),
            ValiditySource::Issued(issued) => {
                issued.current().map(|certificate| certificate.validity())
            }
        };
        let sources = self.sources.iter();
        sources
            .map(|(listener, source)| ((*listener).to_owned(), current_validity(source)))
            .collect()
    }
}

fn with_validity_tracking(mut reload: ReloadFn, validity: Arc<ArcSwap<Validity>>) -> ReloadFn {
    Box::new(move || {
        let result = reload();
        if let Some(Ok(certificate)) = &result {
            validity.store(Arc::new(certificate.validity()));
        }
        result
    })
}
