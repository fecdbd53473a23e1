//! Sockets on the simulated network. They implement the tokio socket methods that a node uses.

use crate::network::{self, Backlog, Host};
use bytes::{Buf as _, Bytes};
use curfew_platform::clock::wait::sleep;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Parses a socket address. The simulated network has no DNS.
pub async fn lookup_host(address: &str) -> io::Result<impl Iterator<Item = SocketAddr>> {
    let address = address.parse().map_err(io::Error::other)?;
    Ok(std::iter::once(address))
}

pub struct TcpListener(SocketAddr);

impl TcpListener {
    /// Listens on a port of the current host.
    pub fn bind(port: u16) -> Self {
        network::with(|network| {
            let address = network::address(network.current_host, port);
            let previous = network.listeners.insert(address, Backlog::default());
            assert!(previous.is_none(), "{address} is in use");
            Self(address)
        })
    }

    /// Does nothing, because simulated sockets never block.
    pub fn set_nonblocking(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    /// Does nothing, because simulated sockets work with any runtime.
    pub fn from_std(listener: Self) -> io::Result<Self> {
        Ok(listener)
    }

    /// Waits for the next connection.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let next_endpoint = poll_fn(|cx| {
            network::with(|network| {
                let backlog = network.listeners.entry(self.0).or_default();
                backlog.waker = Some(cx.waker().clone());
                backlog
                    .endpoints
                    .pop_front()
                    .map_or(Poll::Pending, Poll::Ready)
            })
        });
        let stream = TcpStream(next_endpoint.await);
        stream.peer_addr().map(|peer| (stream, peer))
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        network::with(|network| {
            let backlog = network.listeners.remove(&self.0).unwrap_or_default();
            backlog
                .endpoints
                .into_iter()
                .for_each(|endpoint| network.close(endpoint));
        });
    }
}

/// A simulated connection, identified by its local endpoint ID.
pub struct TcpStream(u64);

impl TcpStream {
    /// Connects the current host to a listener, in one round trip.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        let peer: Host = match address.ip() {
            IpAddr::V4(ip) => ip.octets()[3],
            IpAddr::V6(_) => return Err(io::ErrorKind::HostUnreachable.into()),
        };
        let probe = || network::with(|network| network.probe(network.current_host, peer));
        loop {
            sleep(Duration::from_millis(probe().0)).await;
            if probe().1 {
                let endpoint = network::with(|network| network.connect(peer, address.port()));
                return endpoint
                    .map(Self)
                    .ok_or(io::ErrorKind::ConnectionRefused.into());
            }
            sleep(CONNECT_RETRY_DELAY).await;
        }
    }

    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        let peer = network::with(|network| network.endpoint_mut(self.0).peer);
        Ok(network::address(peer, 0))
    }

    /// Reads bytes without consuming them.
    pub async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut bytes = ReadBuf::new(bytes);
        poll_fn(|cx| self.poll_peek(cx, &mut bytes)).await
    }

    fn poll_peek(&self, cx: &Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        network::with(|network| {
            let endpoint = network.endpoint_mut(self.0);
            let Some(packet) = endpoint.received.front() else {
                if endpoint.is_reset {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                endpoint.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            let count = packet.len().min(buf.remaining());
            buf.put_slice(&packet[..count]);
            Poll::Ready(Ok(count))
        })
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let count = ready!(self.poll_peek(cx, buf))?;
        // Leave the empty end-of-stream packet queued, so that later reads also see it.
        if count > 0 {
            network::with(|network| {
                let received = &mut network.endpoint_mut(self.0).received;
                received[0].advance(count);
                received.pop_front_if(|packet| packet.is_empty());
            });
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(network::with(|network| {
            if network.endpoint_mut(self.0).is_reset {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            if !bytes.is_empty() {
                network.send(self.0, Bytes::copy_from_slice(bytes));
            }
            Ok(bytes.len())
        }))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        network::with(|network| network.send(self.0, Bytes::new()));
        Poll::Ready(Ok(()))
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        network::with(|network| network.close(self.0));
    }
}
