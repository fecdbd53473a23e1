//! Allocates ports that stay free until the process under test binds them, and across its restarts.
//!
//! A port from `bind(0)` does not stay free. The kernel may give it to the next socket, and a process
//! that another thread has just forked keeps a copy of the listener.

use crate::DEADLINE;
use parking_lot::Mutex;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;

/// Stays below the ephemeral port range, even after Redis Cluster adds 10,000 for its bus port.
const PORTS: Range<u16> = 12_000..22_000;
const BLOCK_SIZE: u16 = 100;

/// Returns an unused loopback address that no other test will receive.
pub fn free_address() -> SocketAddr {
    loopback(free_ports(1))
}

/// Reserves `count` consecutive ports and returns the first.
pub fn free_ports(count: u16) -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock();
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
pub fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.set_write_timeout(Some(DEADLINE))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Reserves a block of ports. A UDP socket bound to its first port acts as a lock across test
/// processes.
fn reserve_block() -> Range<u16> {
    let mut blocks = PORTS.step_by(BLOCK_SIZE.into());
    let first = blocks.find(|port| {
        UdpSocket::bind(loopback(*port))
            .map(std::mem::forget)
            .is_ok()
    });
    first
        .map(|port| port..port + BLOCK_SIZE)
        .expect("a free block")
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
