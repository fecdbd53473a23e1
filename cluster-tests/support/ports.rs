//! Ports that stay free until a test's program listens on them, and while that program restarts.
//!
//! A port from `bind(0)` does not stay free. The kernel may give it to the next socket, and a process
//! that another thread has just forked keeps a copy of the listener.

use crate::DEADLINE;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Below the ports that the kernel hands out. Redis Cluster adds 10,000 for its bus.
const PORTS: Range<u16> = 12_000..22_000;
const BLOCK: u16 = 100;

/// An address on loopback that no other test gets, and on which nobody listens.
#[must_use]
pub fn free_address() -> SocketAddr {
    loopback(free_ports(1))
}

/// The first of `count` free ports in a row.
///
/// # Panics
/// When all ports are taken.
#[must_use]
pub fn free_ports(count: u16) -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().expect("ports are left");
    loop {
        if unused.len() < usize::from(count) {
            *unused = reserve_block();
        }
        let first = unused.start;
        unused.start += count;
        if (first..unused.start).all(|port| TcpStream::connect(loopback(port)).is_err()) {
            return first;
        }
    }
}

/// Opens a connection whose reads and writes time out after [`DEADLINE`].
pub fn connect(to: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(to)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.set_write_timeout(Some(DEADLINE))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// A UDP socket on the first port of a block tells other test programs that the block is taken.
fn reserve_block() -> Range<u16> {
    let mut blocks = PORTS.step_by(BLOCK.into());
    let first = blocks.find(|port| {
        UdpSocket::bind(loopback(*port))
            .map(std::mem::forget)
            .is_ok()
    });
    first.map(|it| it..it + BLOCK).expect("ports are left")
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
