//! Checks a page's accessibility at four widths, in both light and dark mode.

use crate::browser::Browser;
use serde_json::json;

/// The file `axe.min.js` of the npm package `axe-core`. It finds what hinders people with
/// disabilities.
const AXE: &str = "AXE_CORE";
const WIDE: (u32, u32) = (1280, 800);
const NARROW: (u32, u32) = (360, 740);
const SCREENS: [(u32, u32); 4] = [(1920, 1080), WIDE, (768, 1024), NARROW];

/// Returns the findings, each as one text.
const FIND: &str = "return axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => \
                    violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`)))";
/// Returns what does not fit, each as one text.
const MEASURE: &str = include_str!("looks.js");

/// The checks of a page.
#[derive(Debug)]
pub struct Looks {
    axe: Option<String>,
}

impl Looks {
    /// Without the environment variable `AXE_CORE`, it says that a part of the checks is skipped.
    ///
    /// # Panics
    /// When the variable names no file.
    #[must_use]
    pub fn load() -> Self {
        let path = std::env::var_os(AXE);
        if path.is_none() {
            test_support::skip(
                "the checks with axe: AXE_CORE does not name the file axe.min.js of the npm package axe-core",
            );
        }
        Self {
            axe: path.map(|path| {
                std::fs::read_to_string(&path)
                    .unwrap_or_else(|error| panic!("{AXE}={}: {error}", path.display()))
            }),
        }
    }

    /// Checks the page that the browser shows: [`fits`], then axe.
    ///
    /// # Panics
    /// When something does not fit, or axe finds something.
    #[track_caller]
    pub fn check(&self, browser: &Browser, page: &str) {
        fits(browser, page);
        let Some(axe) = &self.axe else { return };
        if browser.run("return typeof axe") == json!("undefined") {
            let _ = browser.run(axe);
        }
        // axe is slow, and the other two screens have no elements or colours of their own.
        finds_nothing(browser, page, &[WIDE, NARROW], FIND);
    }
}

/// Measures the page that the browser shows, on all screens.
///
/// # Panics
/// When something does not fit (`looks.js`).
#[track_caller]
pub fn fits(browser: &Browser, page: &str) {
    finds_nothing(browser, page, &SCREENS, MEASURE);
}

/// Runs a script on each screen, in light and in dark. It must return an empty list.
#[track_caller]
fn finds_nothing(browser: &Browser, page: &str, screens: &[(u32, u32)], script: &str) {
    for (width, height) in screens {
        for scheme in ["light", "dark"] {
            browser.looks(*width, *height, scheme);
            let found = browser.run(script);
            assert_eq!(found, json!([]), "{page}, {scheme}, at {width} pixels");
        }
    }
    browser.looks(WIDE.0, WIDE.1, "light");
}
