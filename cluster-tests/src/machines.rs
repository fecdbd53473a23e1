//! Simulates several machines with network namespaces. A virtual cable connects each machine to a
//! switch, which has its own namespace. The network of the host is not used.
//!
//! This needs root, the command `ip`, and `python3` to capture packets.

use crate::binary;
use crate::facts::wait_until;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// Machines 1 to `count`, and the programs that run on them. Dropping this value ends and removes
/// them all.
#[derive(Debug)]
pub struct NetworkMachines {
    /// The prefix of the namespaces' names.
    name: String,
    count: u64,
    running: Vec<(u64, Child)>,
    capture: Option<Capture>,
    home: TempDir,
    environment: Vec<(String, String)>,
}

/// A process that captures all packets on a cable.
#[derive(Debug)]
struct Capture {
    process: Child,
    machine: u64,
    file: PathBuf,
}

/// This text is sent unencrypted through each captured cable, and the capture must contain it.
const IN_THE_CLEAR: &str = "a text in the clear";

impl NetworkMachines {
    /// Creates the machines and their cables.
    ///
    /// # Errors
    /// Why the host cannot do that.
    pub fn start(count: u64) -> Result<Self, String> {
        // The tests of one process run at the same time, so each needs another name.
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

    /// The address at which the other machines reach a machine.
    #[must_use]
    pub fn address(machine: u64) -> String {
        format!("10.74.2.{machine}")
    }

    /// The directory of a machine. It is created if necessary.
    ///
    /// # Panics
    /// When the directory cannot be created.
    #[must_use]
    pub fn home(&self, machine: u64) -> PathBuf {
        let home = self.home.path().join(machine.to_string());
        std::fs::create_dir_all(&home).expect("a directory");
        home
    }

    /// A command that runs on a machine, in its directory.
    #[must_use]
    pub fn command(&self, machine: u64, program: &Path, arguments: &[&str]) -> Command {
        let mut command = self.inside(&self.namespace(machine), program, arguments);
        command.current_dir(self.home(machine));
        command
    }

    /// Runs a command on a machine to its end.
    ///
    /// # Panics
    /// When it cannot be started.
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

    /// Starts a program that runs until it is stopped; its output goes into the file `log` of the
    /// machine's directory.
    ///
    /// # Panics
    /// When it cannot be started.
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

    /// Captures all packets on the cable of a machine, until [`Self::captured`]. Returns when the
    /// capture has begun.
    ///
    /// # Panics
    /// When Python cannot be started.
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

    /// Ends the capture, and returns its bytes. To show that the capture works, machine `from`
    /// first sends an unencrypted text to the peer port of the captured machine. The node there
    /// must not answer.
    ///
    /// # Panics
    /// When there is no capture, or the node answers.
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

    /// Runs a command of `curfew` on a machine to its end.
    ///
    /// # Panics
    /// When it cannot be started.
    #[must_use]
    pub fn curfew(&self, machine: u64, arguments: &[&str]) -> Output {
        self.run(machine, binary::with_faults(), arguments)
    }

    /// Starts `curfew join` on a machine, with the invitation on its standard input.
    ///
    /// # Panics
    /// When it cannot be started.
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

    /// The members of the cluster as the node of a machine sees them.
    ///
    /// # Errors
    /// The output of the command, if it is not a status.
    pub fn members(&self, machine: u64) -> Result<Vec<Value>, String> {
        let status = self.curfew(machine, &["cluster", "status", "--json"]);
        let said = said_by(&status);
        let status: Value = serde_json::from_slice(&status.stdout).map_err(|_| said)?;
        Ok(status["members"].as_array().cloned().unwrap_or_default())
    }

    /// Returns the output of the last process that [`Self::serve`] started on a machine.
    #[must_use]
    pub fn log(&self, machine: u64) -> String {
        std::fs::read_to_string(self.home(machine).join("log")).unwrap_or_default()
    }

    /// Copies the root API key that machine 1 has created to another machine.
    ///
    /// # Panics
    /// When machine 1 has no root API key yet.
    pub fn share_root_key(&self, machine: u64) {
        let key = |machine| self.home(machine).join("curfew-data/root.key");
        std::fs::copy(key(1), key(machine)).expect("machine 1 has made the key");
    }

    /// Kills the programs that run on a machine.
    pub fn stop(&mut self, machine: u64) {
        for (_, child) in self.running.iter_mut().filter(|(on, _)| *on == machine) {
            let _ = child.kill();
            let _ = child.wait();
        }
        self.running.retain(|(on, _)| *on != machine);
    }

    /// Unplugs the cable of a machine, or plugs it in again.
    ///
    /// # Panics
    /// When that cannot be done.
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

    /// Stops a machine from sending to another one, or lets it send again. It can still receive
    /// from the other one.
    ///
    /// # Panics
    /// When that cannot be done.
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

    /// Replaces the address of a machine.
    ///
    /// # Panics
    /// When that cannot be done.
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
        // The cables are removed with the namespaces.
        for namespace in (1..=self.count)
            .map(|machine| self.namespace(machine))
            .chain([self.switch()])
        {
            let _ = ip(&["netns", "del", &namespace]);
        }
    }
}

/// Returns whether the captured bytes contain a string.
#[must_use]
pub fn holds(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|at| at == text.as_bytes())
}

/// The standard output and standard error of a command.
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

/// Makes an invitation for `uses` nodes, on machine 1.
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

/// The ids of the voters, as the node of a machine sees them.
pub fn voters(machines: &NetworkMachines, machine: u64) -> Result<Vec<u64>, String> {
    Ok(machines
        .members(machine)?
        .iter()
        .filter(|member| member["voter"] == true)
        .filter_map(|member| member["node_id"].as_u64())
        .collect())
}

/// Waits until the leader reaches a node.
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

/// Waits until the log of a machine contains `what`.
pub fn said(machines: &NetworkMachines, machine: u64, what: &str) {
    wait_until(&format!("machine {machine} says {what:?}"), || {
        let log = machines.log(machine);
        if log.contains(what) { Ok(()) } else { Err(log) }
    });
}
