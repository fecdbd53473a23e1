//! Polls sockets for readability. Supported only on Linux.

use std::io;
use std::net::TcpStream;
use std::time::Duration;

/// A set of sockets, each identified by an index.
#[cfg(target_os = "linux")]
#[derive(Debug)]
pub(crate) struct ReadableSockets(std::os::fd::OwnedFd);

#[cfg(target_os = "linux")]
impl ReadableSockets {
    pub(crate) fn new() -> io::Result<Self> {
        use rustix::event::epoll::{CreateFlags, create};
        Ok(Self(create(CreateFlags::CLOEXEC)?))
    }

    pub(crate) fn add(&self, socket: &TcpStream, index: usize) -> io::Result<()> {
        use rustix::event::epoll::{EventData, EventFlags, add};
        let data = EventData::new_u64(index as u64);
        Ok(add(&self.0, socket, data, EventFlags::IN)?)
    }

    pub(crate) fn remove(&self, socket: &TcpStream) {
        let _ = rustix::event::epoll::delete(&self.0, socket);
    }

    /// Waits for readable sockets and appends their indexes to `ready`. Returns early on a signal.
    pub(crate) fn wait(&self, timeout: Option<Duration>, ready: &mut Vec<usize>) -> io::Result<()> {
        use rustix::event::{Timespec, epoll};
        let timeout = timeout.and_then(|duration| Timespec::try_from(duration).ok());
        let mut events = [std::mem::MaybeUninit::<epoll::Event>::uninit(); 256];
        match epoll::wait(&self.0, &mut events, timeout.as_ref()) {
            Ok((events, _)) => ready.extend(events.iter().map(|event| event.data.u64() as usize)),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

/// A stub for platforms without epoll.
#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
pub(crate) struct ReadableSockets(std::convert::Infallible);

#[cfg(not(target_os = "linux"))]
impl ReadableSockets {
    pub(crate) fn new() -> io::Result<Self> {
        Err(io::Error::other("this load needs epoll: run it on Linux"))
    }

    pub(crate) fn add(&self, _: &TcpStream, _: usize) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn remove(&self, _: &TcpStream) {
        match self.0 {}
    }

    pub(crate) fn wait(&self, _: Option<Duration>, _: &mut Vec<usize>) -> io::Result<()> {
        match self.0 {}
    }
}
