//! What the listeners of this node show to clients: their present certificates, and their addresses.

use super::certificate::Certificate;
use super::tls::ListenerTls;
use curfew_consensus::raft::Validity;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(crate) struct ShownToClients {
    /// The advertised address of the `redis` listener, if it is on.
    pub(crate) redis: Option<String>,
    /// The same for the Sentinel. It has the certificate of `redis`.
    pub(crate) sentinel: Option<String>,
    certificates: Mutex<BTreeMap<String, Validity>>,
}

impl ShownToClients {
    pub(crate) fn new(redis: Option<String>, sentinel: Option<String>) -> Arc<Self> {
        Arc::new(Self {
            redis,
            sentinel,
            certificates: Mutex::default(),
        })
    }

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

    /// By the name of the listener.
    pub(crate) fn certificates(&self) -> BTreeMap<String, Validity> {
        self.lock().clone()
    }

    fn note(&self, listener: &str, certificate: &Certificate) {
        self.lock()
            .insert(listener.to_owned(), certificate.validity());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Validity>> {
        self.certificates
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
