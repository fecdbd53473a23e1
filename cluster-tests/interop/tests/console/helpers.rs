//! Operator actions in the browser, shared by the console tests.

use cluster_tests::browser::Browser;

// WebDriver key codes.
pub(crate) const ENTER: &str = "\n";
pub(crate) const ESCAPE: &str = "\u{e00c}";
pub(crate) const TAB: &str = "\u{e004}";
pub(crate) const UP: &str = "\u{e013}";
/// Presses Ctrl+A and releases Ctrl.
pub(crate) const SELECT_ALL: &str = "\u{e009}a\u{e000}";

/// Signs in with an API key and waits for `text` to appear.
#[track_caller]
pub(crate) fn sign_in(browser: &Browser, key: &str, text: &str) {
    browser.type_text("key", &format!("{key}\n"));
    browser.wait_for_text(text);
}

/// Navigates to a route and waits for `text` to appear.
#[track_caller]
pub(crate) fn open_view(browser: &Browser, route: &str, text: &str) {
    // Wait for `hashchange`, when the console either renders the page or marks `main` as busy.
    let _ = browser.run(&format!(
        "if (location.hash === '#/{route}') return;
         location.hash = '#/{route}';
         return new Promise((done) => addEventListener('hashchange', () => done(), {{ once: true }}))"
    ));
    browser.wait_for_js("!document.querySelector('main[aria-busy]')");
    browser.wait_for_text(text);
}

#[track_caller]
pub(crate) fn wait_for_dialog(browser: &Browser, is_open: bool) {
    browser.wait_for_js(&format!(
        "(document.querySelector('dialog') !== null) === {is_open}"
    ));
}

/// Closes the dialog, and waits for the URL to update.
#[track_caller]
pub(crate) fn close_dialog(browser: &Browser) {
    browser.send_keys(ESCAPE);
    browser.wait_for_js("!document.querySelector('dialog') && !location.hash.includes('dialog')");
}

#[track_caller]
pub(crate) fn type_confirmation_number(browser: &Browser) {
    let number = browser.run("return document.querySelector('[name=typed]').pattern");
    browser.type_text("typed", number.as_str().expect("a number"));
}

#[track_caller]
pub(crate) fn click_danger_button(browser: &Browser) {
    let _ = browser.run("document.querySelector('dialog button.danger').click()");
}
