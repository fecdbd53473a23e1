//! Simulates several machines with network namespaces. A veth pair connects each machine to a
//! bridge in a separate namespace, so the host network is not used.
//!
//! Requires root, `ip`, and `python3` (for packet capture).

use crate::binary;
use crate::conditions::wait_until;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// A network of machines numbered 1 to `count`. Dropping it kills their processes and deletes their
/// namespaces.
#[derive(Debug)]
pub struct VirtualNetwork {
    namespace_prefix: String,
    count: u64,
    processes: Vec<(u64, Child)>,
    capture: Option<PacketCapture>,
    home: TempDir,
    environment: Vec<(String, String)>,
}

/// A process that captures all packets on a machine's link.
#[derive(Debug)]
struct PacketCapture {
    process: Child,
    machine: u64,
    file: PathBuf,
}

/// Sent unencrypted during every capture to prove that the capture works.
const PLAINTEXT_MARKER: &str = "a text in the clear";

impl VirtualNetwork {
    /// Creates and connects the machines.
    pub fn start(count: u64) -> Result<Self, String> {
        // Tests in one process run concurrently, so each needs a unique prefix.
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let namespace_prefix = format!(
            "curfew-{}-{}",
            std::process::id(),
            NEXT_ID.fetch_add(1, Ordering::Relaxed)
        );
        let network = Self {
            namespace_prefix,
            count,
            processes: Vec::new(),
            capture: None,
            environment: Vec::new(),
            home: tempfile::tempdir().map_err(|error| error.to_string())?,
        };
        let switch = network.switch_namespace();
        run_ip(&["netns", "add", &switch])?;
        run_ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"])?;
        run_ip(&["-n", &switch, "link", "set", "switch", "up"])?;
        for machine in 1..=count {
            let namespace = network.namespace(machine);
            let port = port_name(machine);
            run_ip(&["netns", "add", &namespace])?;
            run_ip(&[
                "-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0",
                "netns", &namespace,
            ])?;
            run_ip(&[
                "-n", &switch, "link", "set", &port, "master", "switch", "up",
            ])?;
            run_ip(&[
                "-n",
                &namespace,
                "addr",
                "add",
                &format!("{}/24", Self::address(machine)),
                "dev",
                "eth0",
            ])?;
            run_ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
            run_ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
        }
        network.check_capture_support()?;
        Ok(network)
    }

    /// Runs the nodes on relaxed timers instead of their defaults.
    #[must_use]
    pub fn with_relaxed_timers(mut self) -> Self {
        self.environment = crate::cluster::relaxed_environment();
        self
    }

    pub fn address(machine: u64) -> String {
        format!("10.74.2.{machine}")
    }

    /// Returns a machine's working directory, creating it if necessary.
    pub fn home(&self, machine: u64) -> PathBuf {
        let home = self.home.path().join(machine.to_string());
        std::fs::create_dir_all(&home).expect("a directory");
        home
    }

    /// Builds a command that runs in a machine's namespace and working directory.
    pub fn command(&self, machine: u64, program: &Path, arguments: &[&str]) -> Command {
        let mut command = self.namespace_command(&self.namespace(machine), program, arguments);
        command.current_dir(self.home(machine));
        command
    }

    /// Runs a command on a machine and waits for it to exit.
    pub fn run(&self, machine: u64, program: &Path, arguments: &[&str]) -> Output {
        let mut command = self.command(machine, program, arguments);
        let child = binary::spawn(
            command
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped()),
        );
        child
            .and_then(Child::wait_with_output)
            .unwrap_or_else(|error| panic!("{program:?} on machine {machine}: {error}"))
    }

    /// Spawns a background process whose output goes to `log` in the machine's directory.
    pub fn spawn(&mut self, machine: u64, program: &Path, arguments: &[&str]) {
        let log =
            std::fs::File::create(self.home(machine).join("log")).expect("the log can be written");
        let mut command = self.command(machine, program, arguments);
        command
            .stdin(Stdio::null())
            .stderr(log.try_clone().expect("a descriptor"))
            .stdout(log);
        let child = binary::spawn(&mut command)
            .unwrap_or_else(|error| panic!("{program:?} on machine {machine}: {error}"));
        self.processes.push((machine, child));
    }

    fn check_capture_support(&self) -> Result<(), String> {
        let script = "import socket; socket.socket(socket.AF_PACKET, socket.SOCK_RAW)";
        let mut command = self.namespace_command(
            &self.switch_namespace(),
            Path::new("python3"),
            &["-c", script],
        );
        let child = binary::spawn(command.stdin(Stdio::null()).stderr(Stdio::piped()));
        let output = child
            .and_then(Child::wait_with_output)
            .map_err(|error| error.to_string())?;
        let describe_error = || {
            format!(
                "python3 cannot capture packets: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            )
        };
        if output.status.success() {
            Ok(())
        } else {
            Err(describe_error())
        }
    }

    /// Starts capturing a machine's packets, and returns once the capture is running.
    pub fn start_capture(&mut self, machine: u64) {
        let path = self.home(machine).join("cable");
        let script = "import socket, sys\n\
            cable = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))\n\
            cable.bind((sys.argv[1], 0))\n\
            with open(sys.argv[2], 'wb', buffering=0) as file:\n    while True:\n        file.write(cable.recv(65536))\n";
        let file = path.to_str().expect("a UTF-8 path");
        let mut command = self.namespace_command(
            &self.switch_namespace(),
            Path::new("python3"),
            &["-c", script, &port_name(machine), file],
        );
        let process = binary::spawn(command.stdin(Stdio::null())).expect("python3 runs");
        wait_until("the capture starts", || {
            if path.exists() {
                Ok(())
            } else {
                Err("there is no file".to_owned())
            }
        });
        self.capture = Some(PacketCapture {
            process,
            machine,
            file: path,
        });
    }

    /// Stops the capture and returns the captured bytes. To prove that the capture works, machine
    /// `from` first sends a plaintext marker to the captured machine's peer port.
    ///
    /// # Panics
    /// If no capture is running, or the node responds to the plaintext.
    pub fn finish_capture(&mut self, from: u64) -> Vec<u8> {
        let (machine, file) = self
            .capture
            .as_ref()
            .map(|capture| (capture.machine, capture.file.clone()))
            .expect("a capture is running");
        let script = format!(
            "exec 3<>/dev/tcp/{}/7402; printf '{PLAINTEXT_MARKER}' >&3; cat <&3",
            Self::address(machine)
        );
        let output = self.run(from, Path::new("bash"), &["-c", &script]);
        assert!(
            output.stdout.is_empty(),
            "the node responded to a peer without TLS"
        );
        let bytes = wait_until("the marker is captured", || {
            let bytes = std::fs::read(&file).map_err(|error| error.to_string())?;
            if contains_text(&bytes, PLAINTEXT_MARKER) {
                Ok(bytes)
            } else {
                Err(format!("{} bytes without it", bytes.len()))
            }
        });
        self.kill_capture();
        bytes
    }

    fn kill_capture(&mut self) {
        if let Some(mut capture) = self.capture.take() {
            let _ = capture.process.kill();
            let _ = capture.process.wait();
        }
    }

    /// Runs `curfew` on a machine and waits for it to exit.
    pub fn curfew(&self, machine: u64, arguments: &[&str]) -> Output {
        self.run(machine, binary::with_faults(), arguments)
    }

    /// Starts `curfew join` on a machine, with the invitation on its standard input.
    pub fn join(&mut self, machine: u64, invitation: &str, flags: &str) {
        std::fs::write(self.home(machine).join("invitation"), invitation)
            .expect("the invitation is written");
        let node = binary::with_faults().to_str().expect("a UTF-8 path");
        self.spawn(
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
        let text = combined_output(&status);
        let status: Value = serde_json::from_slice(&status.stdout).map_err(|_| text)?;
        Ok(status["members"].as_array().cloned().unwrap_or_default())
    }

    /// Returns the output of the last process that [`Self::spawn`] started on a machine.
    pub fn log(&self, machine: u64) -> String {
        std::fs::read_to_string(self.home(machine).join("log")).unwrap_or_default()
    }

    /// Copies the root API key from machine 1 to another machine.
    pub fn copy_root_key(&self, machine: u64) {
        let key_path = |machine| self.home(machine).join("curfew-data/root.key");
        std::fs::copy(key_path(1), key_path(machine)).expect("machine 1 has a root key");
    }

    /// Kills all processes spawned on a machine.
    pub fn stop(&mut self, machine: u64) {
        for (_, child) in self
            .processes
            .iter_mut()
            .filter(|(host, _)| *host == machine)
        {
            let _ = child.kill();
            let _ = child.wait();
        }
        self.processes.retain(|(host, _)| *host != machine);
    }

    /// Brings a machine's network link up or down.
    pub fn set_link_up(&self, machine: u64, is_up: bool) {
        run_ip(&[
            "-n",
            &self.switch_namespace(),
            "link",
            "set",
            &port_name(machine),
            if is_up { "up" } else { "down" },
        ])
        .expect("the link state can be set");
    }

    /// Blocks or unblocks traffic from `machine` to `target`. The reverse direction is unaffected.
    pub fn set_blackhole(&self, machine: u64, target: u64, is_blocked: bool) {
        let verb = if is_blocked { "add" } else { "del" };
        run_ip(&[
            "-n",
            &self.namespace(machine),
            "route",
            verb,
            "blackhole",
            &Self::address(target),
        ])
        .expect("a route can be changed");
    }

    pub fn change_address(&self, machine: u64, address: &str) {
        let namespace = self.namespace(machine);
        run_ip(&[
            "-n",
            &namespace,
            "addr",
            "del",
            &format!("{}/24", Self::address(machine)),
            "dev",
            "eth0",
        ])
        .expect("an address can be removed");
        run_ip(&[
            "-n",
            &namespace,
            "addr",
            "add",
            &format!("{address}/24"),
            "dev",
            "eth0",
        ])
        .expect("an address can be added");
    }

    fn namespace_command(&self, namespace: &str, program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", namespace])
            .arg(program)
            .args(arguments);
        binary::clear_curfew_env(&mut command).envs(self.environment.iter().cloned());
        command
    }

    fn switch_namespace(&self) -> String {
        format!("{}-switch", self.namespace_prefix)
    }

    fn namespace(&self, machine: u64) -> String {
        format!("{}-{machine}", self.namespace_prefix)
    }
}

impl Drop for VirtualNetwork {
    fn drop(&mut self) {
        self.kill_capture();
        (1..=self.count).for_each(|machine| self.stop(machine));
        // Deleting a namespace also deletes its veth devices.
        for namespace in (1..=self.count)
            .map(|machine| self.namespace(machine))
            .chain([self.switch_namespace()])
        {
            let _ = run_ip(&["netns", "del", &namespace]);
        }
    }
}

pub fn contains_text(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|window| window == text.as_bytes())
}

/// Returns stdout followed by stderr.
pub fn combined_output(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

fn port_name(machine: u64) -> String {
    format!("port{machine}")
}

fn run_ip(arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("ip");
    let child = binary::spawn(
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped()),
    );
    let output = child
        .and_then(Child::wait_with_output)
        .map_err(|error| format!("cannot run ip: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!(
            "ip {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        ))
    }
}

/// Creates an invitation on machine 1 that admits up to `uses` nodes.
pub fn create_invitation(network: &VirtualNetwork, uses: u64) -> String {
    wait_until("an invitation from machine 1", || {
        let output = network.curfew(1, &["cluster", "invite", "--uses", &uses.to_string()]);
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        } else {
            Err(combined_output(&output))
        }
    })
}

/// Returns the voter IDs, as reported by the node on `machine`.
pub fn voters(network: &VirtualNetwork, machine: u64) -> Result<Vec<u64>, String> {
    Ok(network
        .members(machine)?
        .iter()
        .filter(|member| member["voter"] == true)
        .filter_map(|member| member["node_id"].as_u64())
        .collect())
}

/// Waits until the leader can reach `node`.
pub fn wait_reachable(network: &VirtualNetwork, machine: u64, node: u64) {
    wait_until(&format!("node {node} is reachable"), || {
        let members = network.members(machine)?;
        let is_reachable = members.iter().any(|member| {
            member["node_id"] == node && member["reachable"] == true && member["lag_ms"].is_u64()
        });
        if is_reachable {
            Ok(())
        } else {
            Err(format!("{members:?}\n{}", network.log(node)))
        }
    });
}

pub fn wait_for_log(network: &VirtualNetwork, machine: u64, text: &str) {
    wait_until(&format!("machine {machine} logs {text:?}"), || {
        let log = network.log(machine);
        if log.contains(text) { Ok(()) } else { Err(log) }
    });
}
