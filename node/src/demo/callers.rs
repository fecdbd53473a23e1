//! Finds the node that has opened a connection to a relay. All nodes connect from 127.0.0.1 and use
//! TLS, so only the operating system knows that.

use super::nodes::DemoNodes;
use curfew_base::clock::wait;
use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// How many questions one search answers.
const QUESTIONS_MAX: usize = 256;
/// The pause between two searches, because a node that is cut off connects very often. A new leader
/// waits for its connections, so the pause must be much shorter than the election time-out.
const SEARCH_PAUSE: Duration = Duration::from_millis(10);

/// A connection on this machine: the port of the caller, and the port that it has called.
pub(super) type Ports = (u16, u16);

#[derive(Clone)]
pub(super) struct Callers(mpsc::Sender<(Ports, oneshot::Sender<usize>)>);

impl Callers {
    /// Answers questions until the runtime ends.
    pub(super) fn start(nodes: Arc<DemoNodes>) -> Self {
        let (sender, mut queue) = mpsc::channel(QUESTIONS_MAX);
        let callers = Self(sender);
        tokio::spawn(async move {
            let mut questions = Vec::new();
            while queue.recv_many(&mut questions, QUESTIONS_MAX).await > 0 {
                let nodes = nodes.clone();
                let wanted: Vec<_> = questions.iter().map(|(ports, _)| *ports).collect();
                let search =
                    tokio::task::spawn_blocking(move || owners(&nodes.process_ids(), &wanted));
                let owners = search.await.unwrap_or_default();
                for (ports, answer) in questions.drain(..) {
                    if let Some(at) = owners.get(&ports) {
                        let _ = answer.send(*at);
                    }
                }
                wait::sleep(SEARCH_PAUSE).await;
            }
        });
        callers
    }

    /// The index of the node that has opened this connection.
    pub(super) async fn find(&self, ports: Ports) -> Option<usize> {
        let (answer, answered) = oneshot::channel();
        self.0.send((ports, answer)).await.ok()?;
        answered.await.ok()
    }
}

/// The index of the process that has opened each of these connections, as far as it is found.
fn owners(processes: &[Option<u32>], wanted: &[Ports]) -> HashMap<Ports, usize> {
    let sockets = socket_names(wanted);
    let mut owners = HashMap::new();
    for (at, process) in processes.iter().enumerate() {
        let connections = match (process, &sockets) {
            (Some(process), Ok(sockets)) => connections_by_proc(*process, sockets),
            (Some(process), Err(_)) => connections_by_lsof(*process),
            (None, _) => continue,
        };
        owners.extend(connections.into_iter().map(|ports| (ports, at)));
    }
    owners
}

/// The names that the sockets of these connections have in `/proc/<id>/fd`. This asks for each one,
/// as `sock_diag(7)` describes: `/proc/net/tcp` is too slow on a machine with many sockets.
#[cfg(target_os = "linux")]
fn socket_names(wanted: &[Ports]) -> io::Result<HashMap<PathBuf, Ports>> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const LOOPBACK: [u8; 16] = [127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

    let kernel = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let mut names = HashMap::new();
    for &(from, to) in wanted {
        // `nlmsghdr`: the length, the type, the flag NLM_F_REQUEST, no sequence number and no sender.
        let header = [
            &72_u32.to_ne_bytes()[..],
            &SOCK_DIAG_BY_FAMILY,
            &1_u16.to_ne_bytes(),
            &[0; 8],
        ];
        // `inet_diag_req_v2`: AF_INET and IPPROTO_TCP, no extensions, any state.
        let kind = [&[2, 6, 0, 0][..], &[0xff; 4]];
        // `inet_diag_sockid`: the ports, the addresses, any interface, no cookie.
        let id = [
            &from.to_be_bytes()[..],
            &to.to_be_bytes(),
            &LOOPBACK,
            &LOOPBACK,
            &[0; 4],
            &[0xff; 8],
        ];
        rustix::io::write(
            &kernel,
            &[header.concat(), kind.concat(), id.concat()].concat(),
        )?;
        let mut answer = [0; 88];
        rustix::io::read(&kernel, &mut answer)?;
        // `inet_diag_msg` ends with the inode. For a socket that is closed, an error comes instead.
        if answer[4..6] == SOCK_DIAG_BY_FAMILY {
            let [.., a, b, c, d] = answer;
            names.insert(
                format!("socket:[{}]", u32::from_ne_bytes([a, b, c, d])).into(),
                (from, to),
            );
        }
    }
    Ok(names)
}

#[cfg(not(target_os = "linux"))]
fn socket_names(_: &[Ports]) -> io::Result<HashMap<PathBuf, Ports>> {
    Err(io::ErrorKind::Unsupported.into())
}

fn connections_by_proc(process: u32, sockets: &HashMap<PathBuf, Ports>) -> Vec<Ports> {
    let files = fs::read_dir(format!("/proc/{process}/fd"))
        .into_iter()
        .flatten();
    let connections = files.filter_map(|file| sockets.get(&fs::read_link(file.ok()?.path()).ok()?));
    connections.copied().collect()
}

/// For macOS. `lsof` prints a connection as `n127.0.0.1:50000->127.0.0.1:7402`.
fn connections_by_lsof(process: u32) -> Vec<Ports> {
    let output = Command::new("lsof")
        .args(["-anP", "-iTCP", "-Fn", "-p", &process.to_string()])
        .output();
    let listed = output.map(|output| output.stdout).unwrap_or_default();
    let port = |address: &str| address.rsplit_once(':')?.1.parse().ok();
    let connection = |line: &str| {
        let (from, to) = line.split_once("->")?;
        Some((port(from)?, port(to)?))
    };
    String::from_utf8_lossy(&listed)
        .lines()
        .filter_map(connection)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn connection_belongs_to_the_process_that_opened_it() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let to = listener.local_addr().expect("it is bound");
        let stream = TcpStream::connect(to).expect("it listens");
        let ports = (stream.local_addr().expect("it is bound").port(), to.port());
        let processes = [
            None,
            Some(std::os::unix::process::parent_id()),
            Some(std::process::id()),
        ];
        assert_eq!(owners(&processes, &[ports]).get(&ports), Some(&2));
        assert_eq!(owners(&processes[..2], &[ports]).get(&ports), None);
    }
}
