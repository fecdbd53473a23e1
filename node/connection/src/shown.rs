//! Tracks the certificates that this node's listeners currently serve, and failed handshakes.

use super::tls::{HandshakeFailures, IssuedCertificate, ListenerTls, ReadAgain};
use arc_swap::ArcSwap;
use curfew_model::domain::Validity;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub struct ShownCertificates {
    sources: Vec<(&'static str, ValiditySource)>,
    /// Failed handshakes on the `api` listener, which identity providers connect to.
    pub api_failures: HandshakeFailures,
}

enum ValiditySource {
    Files(Arc<ArcSwap<Validity>>),
    Issued(IssuedCertificate),
}

impl ShownCertificates {
    /// Starts tracking a listener's certificate, including later replacements. The listener must
    /// use the returned configuration.
    pub fn follow(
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
                read_again,
            } => {
                let last = Arc::new(ArcSwap::from_pointee(certificate.validity()));
                let read_again = storing_validity(read_again, last.clone());
                (
                    ValiditySource::Files(last),
                    ListenerTls::Files {
                        certificate,
                        read_again,
                    },
                )
            }
        };
        self.sources.push((listener, source));
        Some(tls)
    }

    /// Returns the validity period of each listener's certificate, or `None` for a listener that
    /// has no certificate yet.
    pub fn by_listener(&self) -> BTreeMap<String, Option<Validity>> {
        let present = |source: &ValiditySource| match source {
            ValiditySource::Files(last) => Some(**last.load()),
            ValiditySource::Issued(issued) => issued.current().map(|it| it.validity()),
        };
        let all = self.sources.iter();
        all.map(|(listener, source)| ((*listener).to_owned(), present(source)))
            .collect()
    }
}

fn storing_validity(mut read_again: ReadAgain, last: Arc<ArcSwap<Validity>>) -> ReadAgain {
    Box::new(move || {
        let next = read_again();
        if let Some(Ok(certificate)) = &next {
            last.store(Arc::new(certificate.validity()));
        }
        next
    })
}
