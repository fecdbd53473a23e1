//! Makes the pictures of the documents, in `docs/pictures`, if the environment variable
//! `CURFEW_MAKE_PICTURES` is set:
//! `CURFEW_MAKE_PICTURES=1 cargo test --workspace --test stories -- t94 t95`. This needs Chromium
//! and its driver.

use crate::browser::Browser;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::path::Path;

/// The size of a window that stands beside another one, and the gap around both, pixels.
const WINDOW: (u32, u32) = (440, 740);
const GAP: u32 = 16;

/// Whether this run makes the pictures.
#[must_use]
pub fn are_wanted() -> bool {
    std::env::var_os("CURFEW_MAKE_PICTURES").is_some()
}

/// Saves what the browser shows in a window of this size as `docs/pictures/<name>.png`, if pictures
/// are wanted.
///
/// # Panics
/// When the file cannot be written.
pub fn save(browser: &Browser, (width, height): (u32, u32), name: &str) {
    if are_wanted() {
        let picture = taken(browser, (width, height));
        let file =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/pictures/{name}.png"));
        let picture = STANDARD.decode(picture).expect("a picture in base64");
        std::fs::write(&file, picture)
            .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }
}

/// A picture of this window, for [`save_both`].
#[must_use]
pub fn of_window(browser: &Browser) -> String {
    taken(browser, WINDOW)
}

/// What a window of this size shows, in base64.
fn taken(browser: &Browser, (width, height): (u32, u32)) -> String {
    browser.devtools("Emulation.setScrollbarsHidden", &json!({"hidden": true}));
    browser.looks(width, height, "light");
    browser.picture()
}

/// Saves the pictures of two windows as one picture, side by side. The browser leaves its page for
/// that.
///
/// # Panics
/// When the file cannot be written.
pub fn save_both(browser: &Browser, windows: &[String; 2], name: &str) {
    browser.go("about:blank");
    let images = windows
        .each_ref()
        .map(|picture| format!("<img src='data:image/png;base64,{picture}'>"))
        .concat();
    let style =
        format!("display: flex; gap: {GAP}px; padding: {GAP}px; margin: 0; background: #c9ced8");
    let _ = browser.run(&format!(
        "document.body.style = '{style}'; document.body.innerHTML = \"{images}\"; return Promise.all([...document.images].map((it) => it.decode()))"
    ));
    save(browser, (2 * WINDOW.0 + 3 * GAP, WINDOW.1 + 2 * GAP), name);
}
