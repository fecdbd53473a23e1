//! The connections of a listener, below HTTP requests: the sockets, TLS, and how long a connection
//! may be idle.

pub(crate) mod awake;
pub(crate) mod certificate;
pub(crate) mod connections;
pub(crate) mod refusal;
pub(crate) mod server;
pub(crate) mod shown;
pub(crate) mod tls;
