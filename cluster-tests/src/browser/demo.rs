//! Runs `curfew demo` and drives its web page.

use crate::binary::{self, without_settings};
use crate::browser::Browser;
use crate::facts::{wait_for, wait_until};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use serde_json::{Value, json};
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// Returns whether the whole scenario is visible without scrolling, even in a wide font.
const IS_ON_ONE_SCREEN: &str = "return ['DejaVu Sans', ''].every((font) => {
    document.body.style.fontFamily = font;
    return document.getElementById('nodes').getBoundingClientRect().bottom + scrollY <= innerHeight;
})";

/// A script that stores the label of the next clicked button in `pressed`, unless the button is
/// disabled.
const NOTE_PRESS: &str = "window.pressed = null;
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
    #[must_use]
    pub fn start() -> (Self, [String; 2]) {
        let program = binary::plain();
        let home = tempfile::tempdir().expect("a temporary directory");
        let (temporary, said) = (home.path().join("tmp"), home.path().join("said"));
        std::fs::create_dir(&temporary).expect("a temporary directory can be written");
        let mut command = Command::new(program);
        without_settings(&mut command)
            .args(["demo", "--port", &test_support::free_ports(2).to_string()])
            .env("TMPDIR", temporary);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&said).expect("a file"));
        // Use a new process group, as a shell does, so that Ctrl-C can be sent to the whole group.
        let process = binary::start(command.process_group(0)).expect("the demo can be started");
        let mut demo = Self { process, home };
        let addresses = wait_until("the demo prints two addresses", || {
            let said = std::fs::read_to_string(&said).unwrap_or_default();
            assert!(
                demo.process.try_wait().expect("it is our child").is_none(),
                "the demo has ended: {said}"
            );
            let addresses: Vec<_> = said
                .split_whitespace()
                .filter(|word| word.starts_with("http://"))
                .map(str::to_owned)
                .collect();
            if said.contains("Ctrl-C") {
                <[String; 2]>::try_from(addresses).map_err(|found| format!("{found:?}"))
            } else {
                Err(said)
            }
        });
        (demo, addresses)
    }

    /// Sends Ctrl-C and asserts that the demo exits without leaving processes or files behind.
    #[track_caller]
    pub fn interrupt(mut self) {
        kill_process_group(self.group(), Signal::INT).expect("the demo runs");
        let ended = wait_for("the end of the demo", || {
            self.process.try_wait().expect("it is our child")
        });
        assert!(ended.success(), "the demo failed: {ended}");
        assert!(
            test_kill_process_group(self.group()).is_err(),
            "a process of the demo still runs"
        );
        let left: Vec<_> = std::fs::read_dir(self.home.path().join("tmp"))
            .expect("the folder")
            .collect();
        assert!(left.is_empty(), "the demo has left files: {left:?}");
    }

    fn group(&self) -> Pid {
        Pid::from_child(&self.process)
    }
}

impl Drop for DemoProcess {
    fn drop(&mut self) {
        // The PID cannot be reused until the child is reaped, so signaling it is safe.
        if matches!(self.process.try_wait(), Ok(None)) {
            let _ = kill_process_group(self.group(), Signal::KILL);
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
    pub fn takes_step(self, label: &str) {
        self.uses("#go", label, || self.0.presses("\n"));
    }

    /// Repeats [`Self::run_step`] until the page advances, because a login or logout can fail
    /// during an election.
    #[track_caller]
    pub fn completes_step(self, label: &str) {
        wait_for(&format!("the end of {label:?}"), || {
            self.takes_step(label);
            let next = self.shows("body:not(.acting) #go:not([aria-disabled])", "");
            (next != label).then_some(())
        });
    }

    /// Waits until the main button shows `label`, then clicks it.
    #[track_caller]
    pub fn clicks_step(self, label: &str) {
        self.uses("#go", label, || self.0.clicks(label));
    }

    /// Waits until the main button is enabled and shows `label`.
    #[track_caller]
    pub fn offers(self, label: &str) {
        self.shows("body:not(.acting) #go:not([aria-disabled])", label);
    }

    /// Waits until an element contains `text`, and returns its full text.
    #[track_caller]
    pub fn shows(self, selector: &str, text: &str) -> String {
        wait_until(&format!("{selector} shows {text:?}"), || {
            let shown = self.0.run(&format!(
                "return document.querySelector({})?.innerText",
                json!(selector)
            ));
            let shown = shown.as_str().filter(|shown| shown.contains(text));
            shown
                .map(str::to_owned)
                .ok_or_else(|| self.0.run("return document.body.innerText").to_string())
        })
    }

    /// Focuses a button and presses Enter.
    #[track_caller]
    pub fn presses(self, button: &str, label: &str) {
        self.uses(button, label, || {
            let _ = self.0.run(&format!(
                "document.querySelector({}).focus()",
                json!(button)
            ));
            self.0.presses("\n");
        });
    }

    /// Presses a button until the press registers. Buttons are disabled during elections, which can
    /// happen at any time on a busy machine.
    #[track_caller]
    fn uses(self, button: &str, label: &str, press: impl Fn()) {
        wait_for(&format!("a press of {label:?}"), || {
            self.shows(
                &format!("body:not(.acting) {button}:not([aria-disabled])"),
                label,
            );
            let _ = self.0.run(NOTE_PRESS);
            press();
            let pressed = self.0.run("return pressed");
            (pressed == label).then_some(())
        });
    }

    /// Fetches the scenario state that the page displays.
    #[must_use]
    pub fn scenario(self) -> Value {
        self.0
            .run("return fetch('/story').then((answer) => answer.json())")
    }

    /// Asserts that the scenario fits on a laptop screen without scrolling.
    #[track_caller]
    pub fn is_on_one_screen(self, state: &str) {
        for (width, height) in [(1440, 900), (1280, 800)] {
            self.0.looks(width, height, "light");
            let is_so = self.0.run(IS_ON_ONE_SCREEN);
            assert_eq!(is_so, true, "{state}, at {width} pixels");
        }
    }
}
