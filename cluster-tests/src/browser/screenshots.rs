//! Generates the documentation screenshots in `docs/pictures` when `CURFEW_MAKE_PICTURES` is set:
//! `CURFEW_MAKE_PICTURES=1 cargo test --workspace --test console -- tour demo`. Requires Chromium
//! and its driver. Add `--release`, because a debug build shows higher latencies than the release
//! binary.

use crate::browser::Browser;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::path::Path;

pub fn is_enabled() -> bool {
    std::env::var_os("CURFEW_MAKE_PICTURES").is_some()
}

/// Saves a screenshot of the given size as `docs/pictures/<name>.png`, if screenshots are enabled.
pub fn save(browser: &Browser, (width, height): (u32, u32), name: &str) {
    if is_enabled() {
        let base64_png = capture(browser, (width, height));
        let file =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/pictures/{name}.png"));
        let png = STANDARD.decode(base64_png).expect("valid base64");
        std::fs::write(&file, png).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }
}

/// Returns a base64-encoded screenshot of the given size.
fn capture(browser: &Browser, (width, height): (u32, u32)) -> String {
    browser.devtools("Emulation.setScrollbarsHidden", &json!({"hidden": true}));
    browser.set_viewport(width, height, "light");
    browser.screenshot()
}
