//! Binds the listening sockets, before anything is written to disk.

use super::BootError;
use crate::config::Config;
use std::io;
use std::net::{SocketAddr, TcpListener};

pub(super) struct Ports {
    pub(super) api: TcpListener,
    pub(super) admin: TcpListener,
    pub(super) peer: TcpListener,
    pub(super) redis: Option<TcpListener>,
    pub(super) sentinel: Option<TcpListener>,
}

impl Ports {
    pub(super) fn bind(config: &Config) -> Result<Self, BootError> {
        Ok(Self {
            api: bind("api.listen", "CURFEW__API__LISTEN", &config.api.listen)?,
            admin: bind(
                "admin.listen",
                "CURFEW__ADMIN__LISTEN",
                &config.admin.listen,
            )?,
            peer: bind("peer.listen", "CURFEW__PEER__LISTEN", &config.peer_listen())?,
            redis: config
                .redis
                .listen
                .map(|listen| bind("redis.listen", "CURFEW__REDIS__LISTEN", &listen))
                .transpose()?,
            sentinel: config
                .sentinel
                .listen
                .map(|listen| bind("sentinel.listen", "CURFEW__SENTINEL__LISTEN", &listen))
                .transpose()?,
        })
    }

    pub(super) fn addresses(&self) -> Result<ListenAddresses, BootError> {
        let address = |listener: &TcpListener| {
            listener
                .local_addr()
                .map_err(|error| BootError::Runtime(error.to_string()))
        };
        Ok(ListenAddresses {
            api: address(&self.api)?,
            admin: address(&self.admin)?,
            peer: address(&self.peer)?,
            redis: self.redis.as_ref().map(address).transpose()?,
            sentinel: self.sentinel.as_ref().map(address).transpose()?,
        })
    }
}

pub(super) fn bind(
    key: &'static str,
    variable: &'static str,
    address: &impl ToString,
) -> Result<TcpListener, BootError> {
    let address = address.to_string();
    let port_error = |cause: io::Error| BootError::Port {
        key,
        address: address.clone(),
        cause,
        variable,
    };
    let socket: SocketAddr = address.parse().map_err(|_| {
        port_error(io::Error::new(
            io::ErrorKind::InvalidInput,
            "it is not IP:port",
        ))
    })?;
    TcpListener::bind(socket).map_err(port_error)
}

/// The addresses on which a node listens.
#[derive(Clone, Copy, Debug)]
pub struct ListenAddresses {
    pub api: SocketAddr,
    pub admin: SocketAddr,
    pub peer: SocketAddr,
    pub redis: Option<SocketAddr>,
    pub sentinel: Option<SocketAddr>,
}
