//! `curfew demo`, as a user runs it in a terminal, and its page in a browser.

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

/// Notes in `pressed` the text of the next button that is pressed, if that button has an action.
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
    /// Starts the demo, and waits until it is ready. Returns it with the two addresses that it
    /// prints.
    ///
    /// # Panics
    /// When it does not start in time.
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
        // A terminal gives each command a process group of its own, and sends Ctrl-C to the whole
        // group.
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

    /// Presses Ctrl-C. Checks that the demo ends, and leaves no process and no file behind.
    ///
    /// # Panics
    /// When it does.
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
        // As long as the demo was not waited for, no other process can have its id.
        if matches!(self.process.try_wait(), Ok(None)) {
            let _ = kill_process_group(self.group(), Signal::KILL);
            let _ = self.process.wait();
        }
    }
}

/// The page of the demo in a browser.
#[derive(Debug, Clone, Copy)]
pub struct DemoPage<'a>(pub &'a Browser);

impl DemoPage<'_> {
    /// Waits until the main button offers this step, and presses it with the keyboard. The button
    /// must have the focus.
    #[track_caller]
    pub fn takes_step(self, label: &str) {
        self.uses("#go", label, || self.0.presses("\n"));
    }

    /// As [`Self::takes_step`], until the page offers another step. During an election, a login or a
    /// logout can fail. The page then offers it again.
    #[track_caller]
    pub fn completes_step(self, label: &str) {
        wait_for(&format!("the end of {label:?}"), || {
            self.takes_step(label);
            let next = self.shows("body:not(.acting) #go:not([aria-disabled])", "");
            (next != label).then_some(())
        });
    }

    /// Waits until the main button offers this step, and clicks it.
    #[track_caller]
    pub fn clicks_step(self, label: &str) {
        self.uses("#go", label, || self.0.clicks(label));
    }

    /// Waits until the main button offers this step.
    #[track_caller]
    pub fn offers(self, label: &str) {
        self.shows("body:not(.acting) #go:not([aria-disabled])", label);
    }

    /// Waits until an element has this text in it, and returns all its text.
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

    /// Gives a button the focus, and presses it with the keyboard.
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

    /// A button does nothing during an election, which a busy machine can cause at any time. Then this
    /// presses again, as a visitor would.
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

    /// What the page reads from the demo.
    #[must_use]
    pub fn scenario(self) -> Value {
        self.0
            .run("return fetch('/story').then((answer) => answer.json())")
    }

    /// Checks that the scenario fits on a laptop screen without scrolling.
    ///
    /// # Panics
    /// If it does not fit.
    #[track_caller]
    pub fn is_on_one_screen(self, state: &str) {
        for (width, height) in [(1440, 900), (1280, 800)] {
            self.0.looks(width, height, "light");
            let is_so = self.0.run(IS_ON_ONE_SCREEN);
            assert_eq!(is_so, true, "{state}, at {width} pixels");
        }
    }
}
