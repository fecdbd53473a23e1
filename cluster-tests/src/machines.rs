//! Simulates several machines with network namespaces. A veth pair connects each machine to a
//! bridge in a separate namespace, so the host network is not used.
//!
//! Requires root, `ip`, and `python3` (for packet capture).

use crate::binary;
use crate::facts::wait_until;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// A network of machines numbered 1 to `count`. Dropping it kills their processes and deletes their
/// namespaces.
#[derive(Debug)]
pub struct NetworkMachines {
    name: String,
    count: u64,
    running: Vec<(u64, Child)>,
    capture: Option<Capture>,
    home: TempDir,
    environment: Vec<(String, String)>,
}

/// A process that captures all packets on a machine's link.
#[derive(Debug)]
struct Capture {
    process: Child,
    machine: u64,
    file: PathBuf,
}

/// Sent unencrypted during every capture to prove that the capture works.
const IN_THE_CLEAR: &str = "a text in the clear";

impl NetworkMachines {
    /// Creates and connects the machines.
    ///
    /// # Errors
    /// If the host lacks the required privileges or tools.
    pub fn start(count: u64) -> Result<Self, String> {
        // Tests in one process run concurrently, so each needs a unique prefix.
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let name = format!(
            "curfew-{}-{}",
            std::process::id(),
            STARTED.fetch_add(1, Ordering::Relaxed)
        );
        let machines = Self {
            name,
            count,
            running: Vec::new(),
            capture: None,
            environment: Vec::new(),
            home: tempfile::tempdir().map_err(|error| error.to_string())?,
        };
        let switch = machines.switch();
        ip(&["netns", "add", &switch])?;
        ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"])?;
        ip(&["-n", &switch, "link", "set", "switch", "up"])?;
        for machine in 1..=count {
            let (space, port) = (machines.namespace(machine), port(machine));
            ip(&["netns", "add", &space])?;
            ip(&[
                "-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0",
                "netns", &space,
            ])?;
            ip(&[
                "-n", &switch, "link", "set", &port, "master", "switch", "up",
            ])?;
            ip(&[
                "-n",
                &space,
                "addr",
                "add",
                &format!("{}/24", Self::address(machine)),
                "dev",
                "eth0",
            ])?;
            ip(&["-n", &space, "link", "set", "eth0", "up"])?;
            ip(&["-n", &space, "link", "set", "lo", "up"])?;
        }
        machines.check_capture()?;
        Ok(machines)
    }

    /// Runs the nodes on relaxed timers instead of their defaults.
    #[must_use]
    pub fn with_relaxed_timers(mut self) -> Self {
        self.environment = crate::cluster::relaxed_environment();
        self
    }

    #[must_use]
    pub fn address(machine: u64) -> String {
        format!("10.74.2.{machine}")
    }

    /// Returns a machine's working directory, creating it if necessary.
    #[must_use]
    pub fn home(&self, machine: u64) -> PathBuf {
        let home = self.home.path().join(machine.to_string());
        std::fs::create_dir_all(&home).expect("a directory");
        home
    }

    /// Builds a command that runs in a machine's namespace and working directory.
    #[must_use]
    pub fn command(&self, machine: u64, program: &Path, arguments: &[&str]) -> Command {
        let mut command = self.inside(&self.namespace(machine), program, arguments);
        command.current_dir(self.home(machine));
        command
    }

    /// Runs a command on a machine and waits for it to exit.
    #[must_use]
    pub fn run(&self, machine: u64, program: &Path, arguments: &[&str]) -> Output {
        let mut command = self.command(machine, program, arguments);
        let running = binary::start(
            command
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped()),
        );
        running
            .and_then(Child::wait_with_output)
            .unwrap_or_else(|error| panic!("{program:?} on machine {machine}: {error}"))
    }

    /// Spawns a background process whose output goes to `log` in the machine's directory.
    pub fn serve(&mut self, machine: u64, program: &Path, arguments: &[&str]) {
        let log =
            std::fs::File::create(self.home(machine).join("log")).expect("the log can be written");
        let mut command = self.command(machine, program, arguments);
        command
            .stdin(Stdio::null())
            .stderr(log.try_clone().expect("a descriptor"))
            .stdout(log);
        let child = binary::start(&mut command)
            .unwrap_or_else(|error| panic!("{program:?} on machine {machine}: {error}"));
        self.running.push((machine, child));
    }

    fn check_capture(&self) -> Result<(), String> {
        let open = "import socket; socket.socket(socket.AF_PACKET, socket.SOCK_RAW)";
        let mut command = self.inside(&self.switch(), Path::new("python3"), &["-c", open]);
        let running = binary::start(command.stdin(Stdio::null()).stderr(Stdio::piped()));
        let ended = running
            .and_then(Child::wait_with_output)
            .map_err(|error| error.to_string())?;
        let why = || {
            format!(
                "python3 cannot watch a cable: {}",
                String::from_utf8_lossy(&ended.stderr).trim()
            )
        };
        if ended.status.success() {
            Ok(())
        } else {
            Err(why())
        }
    }

    /// Starts capturing a machine's packets, and returns once the capture is running.
    pub fn capture(&mut self, machine: u64) {
        let into = self.home(machine).join("cable");
        let listen = "import socket, sys\n\
            cable = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))\n\
            cable.bind((sys.argv[1], 0))\n\
            with open(sys.argv[2], 'wb', buffering=0) as file:\n    while True:\n        file.write(cable.recv(65536))\n";
        let file = into.to_str().expect("a path of ASCII");
        let mut command = self.inside(
            &self.switch(),
            Path::new("python3"),
            &["-c", listen, &port(machine), file],
        );
        let process = binary::start(command.stdin(Stdio::null())).expect("python3 runs");
        wait_until("the cable is watched", || {
            if into.exists() {
                Ok(())
            } else {
                Err("there is no file".to_owned())
            }
        });
        self.capture = Some(Capture {
            process,
            machine,
            file: into,
        });
    }

    /// Stops the capture and returns the captured bytes. To prove that the capture works, machine
    /// `from` first sends a plaintext marker to the captured machine's peer port.
    ///
    /// # Panics
    /// If no capture is running, or the node responds to the plaintext.
    pub fn captured(&mut self, from: u64) -> Vec<u8> {
        let (machine, file) = self
            .capture
            .as_ref()
            .map(|capture| (capture.machine, capture.file.clone()))
            .expect("a cable is watched");
        let send = format!(
            "exec 3<>/dev/tcp/{}/7402; printf '{IN_THE_CLEAR}' >&3; cat <&3",
            Self::address(machine)
        );
        let answer = self.run(from, Path::new("bash"), &["-c", &send]);
        assert!(
            answer.stdout.is_empty(),
            "a node answers a peer that speaks no TLS"
        );
        let bytes = wait_until("the text in the clear is seen", || {
            let bytes = std::fs::read(&file).map_err(|error| error.to_string())?;
            if holds(&bytes, IN_THE_CLEAR) {
                Ok(bytes)
            } else {
                Err(format!("{} bytes without it", bytes.len()))
            }
        });
        self.end_capture();
        bytes
    }

    fn end_capture(&mut self) {
        if let Some(mut capture) = self.capture.take() {
            let _ = capture.process.kill();
            let _ = capture.process.wait();
        }
    }

    /// Runs `curfew` on a machine and waits for it to exit.
    #[must_use]
    pub fn curfew(&self, machine: u64, arguments: &[&str]) -> Output {
        self.run(machine, binary::with_faults(), arguments)
    }

    /// Starts `curfew join` on a machine, with the invitation on its standard input.
    pub fn join(&mut self, machine: u64, invitation: &str, flags: &str) {
        std::fs::write(self.home(machine).join("invitation"), invitation)
            .expect("the invitation is written");
        let node = binary::with_faults().to_str().expect("a path of ASCII");
        self.serve(
            machine,
            Path::new("sh"),
            &[
                "-c",
                &format!("exec \"$0\" join {flags} < invitation"),
                node,
            ],
        );
    }

    /// Returns the cluster members, as reported by the node on `machine`.
    pub fn members(&self, machine: u64) -> Result<Vec<Value>, String> {
        let status = self.curfew(machine, &["cluster", "status", "--json"]);
        let said = said_by(&status);
        let status: Value = serde_json::from_slice(&status.stdout).map_err(|_| said)?;
        Ok(status["members"].as_array().cloned().unwrap_or_default())
    }

    /// Returns the output of the last process that [`Self::spawn`] started on a machine.
    #[must_use]
    pub fn log(&self, machine: u64) -> String {
        std::fs::read_to_string(self.home(machine).join("log")).unwrap_or_default()
    }

    /// Copies the root API key from machine 1 to another machine.
    pub fn share_root_key(&self, machine: u64) {
        let key = |machine| self.home(machine).join("curfew-data/root.key");
        std::fs::copy(key(1), key(machine)).expect("machine 1 has made the key");
    }

    /// Kills all processes spawned on a machine.
    pub fn stop(&mut self, machine: u64) {
        for (_, child) in self.running.iter_mut().filter(|(on, _)| *on == machine) {
            let _ = child.kill();
            let _ = child.wait();
        }
        self.running.retain(|(on, _)| *on != machine);
    }

    /// Brings a machine's network link up or down.
    pub fn plug(&self, machine: u64, is_in: bool) {
        ip(&[
            "-n",
            &self.switch(),
            "link",
            "set",
            &port(machine),
            if is_in { "up" } else { "down" },
        ])
        .expect("a cable can be moved");
    }

    /// Blocks or unblocks traffic from `machine` to `target`. The reverse direction is unaffected.
    pub fn mute(&self, machine: u64, towards: u64, is_mute: bool) {
        let verb = if is_mute { "add" } else { "del" };
        ip(&[
            "-n",
            &self.namespace(machine),
            "route",
            verb,
            "blackhole",
            &Self::address(towards),
        ])
        .expect("a route can be changed");
    }

    pub fn renumber(&self, machine: u64, address: &str) {
        let space = self.namespace(machine);
        ip(&[
            "-n",
            &space,
            "addr",
            "del",
            &format!("{}/24", Self::address(machine)),
            "dev",
            "eth0",
        ])
        .expect("an address can be removed");
        ip(&[
            "-n",
            &space,
            "addr",
            "add",
            &format!("{address}/24"),
            "dev",
            "eth0",
        ])
        .expect("an address can be added");
    }

    fn inside(&self, namespace: &str, program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", namespace])
            .arg(program)
            .args(arguments);
        binary::without_settings(&mut command).envs(self.environment.iter().cloned());
        command
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.name)
    }

    fn namespace(&self, machine: u64) -> String {
        format!("{}-{machine}", self.name)
    }
}

impl Drop for NetworkMachines {
    fn drop(&mut self) {
        self.end_capture();
        (1..=self.count).for_each(|machine| self.stop(machine));
        // Deleting a namespace also deletes its veth devices.
        for namespace in (1..=self.count)
            .map(|machine| self.namespace(machine))
            .chain([self.switch()])
        {
            let _ = ip(&["netns", "del", &namespace]);
        }
    }
}

#[must_use]
pub fn holds(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|at| at == text.as_bytes())
}

/// Returns stdout followed by stderr.
#[must_use]
pub fn said_by(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

fn port(machine: u64) -> String {
    format!("port{machine}")
}

fn ip(arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("ip");
    let running = binary::start(
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped()),
    );
    let ended = running
        .and_then(Child::wait_with_output)
        .map_err(|error| format!("the command ip cannot be run: {error}"))?;
    if ended.status.success() {
        Ok(())
    } else {
        Err(format!(
            "ip {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&ended.stderr).trim()
        ))
    }
}

/// Creates an invitation on machine 1 that admits up to `uses` nodes.
pub fn invitation(machines: &NetworkMachines, uses: u64) -> String {
    wait_until("machine 1 invites", || {
        let invited = machines.curfew(1, &["cluster", "invite", "--uses", &uses.to_string()]);
        if invited.status.success() {
            Ok(String::from_utf8_lossy(&invited.stdout).trim().to_owned())
        } else {
            Err(said_by(&invited))
        }
    })
}

/// Returns the voter IDs, as reported by the node on `machine`.
pub fn voters(machines: &NetworkMachines, machine: u64) -> Result<Vec<u64>, String> {
    Ok(machines
        .members(machine)?
        .iter()
        .filter(|member| member["voter"] == true)
        .filter_map(|member| member["node_id"].as_u64())
        .collect())
}

/// Waits until the leader can reach `node`.
pub fn reachable(machines: &NetworkMachines, machine: u64, node: u64) {
    wait_until(&format!("node {node} is reachable"), || {
        let members = machines.members(machine)?;
        let is_there = members.iter().any(|member| {
            member["node_id"] == node && member["reachable"] == true && member["lag_ms"].is_u64()
        });
        if is_there {
            Ok(())
        } else {
            Err(format!("{members:?}\n{}", machines.log(node)))
        }
    });
}

pub fn said(machines: &NetworkMachines, machine: u64, what: &str) {
    wait_until(&format!("machine {machine} says {what:?}"), || {
        let log = machines.log(machine);
        if log.contains(what) { Ok(()) } else { Err(log) }
    });
}
