//! Runs `curfew demo` and drives its web page.

use crate::binary::{self, clear_curfew_env};
use crate::browser::Browser;
use crate::conditions::{wait_for, wait_until};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use serde_json::{Value, json};
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// Returns whether the whole scenario is visible without scrolling, even in a wide font.
const FITS_SCREEN_SCRIPT: &str = "return ['DejaVu Sans', ''].every((font) => {
    document.body.style.fontFamily = font;
    return document.getElementById('nodes').getBoundingClientRect().bottom + scrollY <= innerHeight;
})";

/// A script that stores the label of the next clicked button in `pressed`, unless the button is
/// disabled.
const RECORD_CLICK_SCRIPT: &str = "window.pressed = null;
    const note = ({ target }) => (pressed = target.ariaDisabled ? null : target.textContent);
    addEventListener('click', note, { capture: true, once: true })";

/// A running demo. Dropping it kills its processes.
#[derive(Debug)]
pub struct DemoProcess {
    process: Child,
    home: TempDir,
}

impl DemoProcess {
    /// Starts the demo and waits until it is ready. Also returns the two URLs that it prints.
    pub fn start() -> (Self, [String; 2]) {
        let program = binary::without_faults();
        let home = tempfile::tempdir().expect("a temporary directory");
        let temp_dir = home.path().join("tmp");
        let stderr_path = home.path().join("said");
        std::fs::create_dir(&temp_dir).expect("a temporary directory can be written");
        let mut command = Command::new(program);
        clear_curfew_env(&mut command)
            .args(["demo", "--port", &test_support::free_ports(2).to_string()])
            .env("TMPDIR", temp_dir);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&stderr_path).expect("a file"));
        // Use a new process group, as a shell does, so that Ctrl-C can be sent to the whole group.
        let process = binary::spawn(command.process_group(0)).expect("the demo can be started");
        let mut demo = Self { process, home };
        let addresses = wait_until("the demo prints two addresses", || {
            let stderr = std::fs::read_to_string(&stderr_path).unwrap_or_default();
            assert!(
                demo.process.try_wait().expect("a child process").is_none(),
                "the demo exited: {stderr}"
            );
            let addresses: Vec<_> = stderr
                .split_whitespace()
                .filter(|word| word.starts_with("http://"))
                .map(str::to_owned)
                .collect();
            if stderr.contains("Ctrl-C") {
                <[String; 2]>::try_from(addresses).map_err(|urls| format!("{urls:?}"))
            } else {
                Err(stderr)
            }
        });
        (demo, addresses)
    }

    /// Sends Ctrl-C and asserts that the demo exits without leaving processes or files behind.
    #[track_caller]
    pub fn interrupt(mut self) {
        kill_process_group(self.process_group(), Signal::INT).expect("the demo runs");
        let status = wait_for("the demo exits", || {
            self.process.try_wait().expect("a child process")
        });
        assert!(status.success(), "the demo failed: {status}");
        assert!(
            test_kill_process_group(self.process_group()).is_err(),
            "a process of the demo still runs"
        );
        let leftovers: Vec<_> = std::fs::read_dir(self.home.path().join("tmp"))
            .expect("the directory exists")
            .collect();
        assert!(
            leftovers.is_empty(),
            "the demo has left files: {leftovers:?}"
        );
    }

    fn process_group(&self) -> Pid {
        Pid::from_child(&self.process)
    }
}

impl Drop for DemoProcess {
    fn drop(&mut self) {
        // The PID cannot be reused until the child is reaped, so signaling it is safe.
        if matches!(self.process.try_wait(), Ok(None)) {
            let _ = kill_process_group(self.process_group(), Signal::KILL);
            let _ = self.process.wait();
        }
    }
}

/// A page object for the demo.
#[derive(Debug, Clone, Copy)]
pub struct DemoPage<'a>(pub &'a Browser);

impl DemoPage<'_> {
    /// Waits until the main button shows `label`, then presses Enter. The button must have focus.
    #[track_caller]
    pub fn run_step(self, label: &str) {
        self.press_with_retry("#go", label, || self.0.send_keys("\n"));
    }

    /// Repeats [`Self::run_step`] until the page advances, because a login or logout can fail
    /// during an election.
    #[track_caller]
    pub fn complete_step(self, label: &str) {
        wait_for(&format!("the end of {label:?}"), || {
            self.run_step(label);
            let next = self.wait_for_text("body:not(.acting) #go:not([aria-disabled])", "");
            (next != label).then_some(())
        });
    }

    /// Waits until the main button shows `label`, then clicks it.
    #[track_caller]
    pub fn click_step(self, label: &str) {
        self.press_with_retry("#go", label, || self.0.click(label));
    }

    /// Waits until the main button is enabled and shows `label`.
    #[track_caller]
    pub fn wait_for_step(self, label: &str) {
        self.wait_for_text("body:not(.acting) #go:not([aria-disabled])", label);
    }

    /// Waits until an element contains `text`, and returns its full text.
    #[track_caller]
    pub fn wait_for_text(self, selector: &str, text: &str) -> String {
        wait_until(&format!("{selector} shows {text:?}"), || {
            let content = self.0.run(&format!(
                "return document.querySelector({})?.innerText",
                json!(selector)
            ));
            let content = content.as_str().filter(|content| content.contains(text));
            content
                .map(str::to_owned)
                .ok_or_else(|| self.0.run("return document.body.innerText").to_string())
        })
    }

    /// Focuses a button and presses Enter.
    #[track_caller]
    pub fn press_button(self, button: &str, label: &str) {
        self.press_with_retry(button, label, || {
            let _ = self.0.run(&format!(
                "document.querySelector({}).focus()",
                json!(button)
            ));
            self.0.send_keys("\n");
        });
    }

    /// Presses a button until the press registers. Buttons are disabled during elections, which can
    /// happen at any time on a busy machine.
    #[track_caller]
    fn press_with_retry(self, button: &str, label: &str, press: impl Fn()) {
        wait_for(&format!("a press of {label:?}"), || {
            self.wait_for_text(
                &format!("body:not(.acting) {button}:not([aria-disabled])"),
                label,
            );
            let _ = self.0.run(RECORD_CLICK_SCRIPT);
            press();
            let pressed = self.0.run("return pressed");
            (pressed == label).then_some(())
        });
    }

    /// Fetches the scenario state that the page displays.
    pub fn scenario(self) -> Value {
        self.0
            .run("return fetch('/story').then((answer) => answer.json())")
    }

    /// Asserts that the scenario fits on a laptop screen without scrolling.
    #[track_caller]
    pub fn assert_fits_screen(self, state: &str) {
        for (width, height) in [(1440, 900), (1280, 800)] {
            self.0.set_viewport(width, height, "light");
            let fits = self.0.run(FITS_SCREEN_SCRIPT);
            assert_eq!(fits, true, "{state}, at {width} pixels");
        }
    }
}
