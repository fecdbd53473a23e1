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
    browser.types("key", &format!("{key}\n"));
    browser.sees(text);
}

/// Navigates to a route and waits for `text` to appear.
#[track_caller]
pub(crate) fn view(browser: &Browser, address: &str, text: &str) {
    // Wait for `hashchange`, when the console either renders the page or marks `main` as busy.
    let _ = browser.run(&format!(
        "if (location.hash === '#/{address}') return;
         location.hash = '#/{address}';
         return new Promise((done) => addEventListener('hashchange', () => done(), {{ once: true }}))"
    ));
    browser.waits("!document.querySelector('main[aria-busy]')");
    browser.sees(text);
}

#[track_caller]
pub(crate) fn has_dialog(browser: &Browser, expected: bool) {
    browser.waits(&format!(
        "(document.querySelector('dialog') !== null) === {expected}"
    ));
}

/// Closes the dialog, and waits for the URL to update.
#[track_caller]
pub(crate) fn close(browser: &Browser) {
    browser.presses(ESCAPE);
    browser.waits("!document.querySelector('dialog') && !location.hash.includes('dialog')");
}

#[track_caller]
pub(crate) fn confirm_number(browser: &Browser) {
    let number = browser.run("return document.querySelector('[name=typed]').pattern");
    browser.types("typed", number.as_str().expect("a number"));
}

#[track_caller]
pub(crate) fn choose(browser: &Browser) {
    let _ = browser.run("document.querySelector('dialog button.danger').click()");
}
