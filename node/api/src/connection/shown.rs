//! The certificates that the listeners of this node show to their clients at present.

use super::certificate::Certificate;
use super::tls::ListenerTls;
use curfew_consensus::raft::Validity;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(crate) struct ShownCertificates(Mutex<BTreeMap<String, Validity>>);

impl ShownCertificates {
    /// Notes the certificate of a listener, and each one that replaces it.
    pub(crate) fn follow(
        self: &Arc<Self>,
        listener: &'static str,
        tls: Option<ListenerTls>,
    ) -> Option<ListenerTls> {
        let (mut tls, shown) = (tls?, self.clone());
        self.note(listener, &tls.certificate);
        let mut read_again = tls.read_again;
        tls.read_again = Box::new(move || {
            let next = read_again();
            if let Some(Ok(certificate)) = &next {
                shown.note(listener, certificate);
            }
            next
        });
        Some(tls)
    }

    pub(crate) fn by_listener(&self) -> BTreeMap<String, Validity> {
        self.lock().clone()
    }

    fn note(&self, listener: &str, certificate: &Certificate) {
        self.lock()
            .insert(listener.to_owned(), certificate.validity());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Validity>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
