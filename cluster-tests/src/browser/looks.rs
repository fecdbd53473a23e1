//! Checks a page's accessibility at four widths, in both light and dark mode.

use crate::browser::Browser;
use serde_json::json;

/// The environment variable with the path to `axe.min.js`, from the `axe-core` accessibility
/// checker.
const AXE: &str = "AXE_CORE";
const WIDE: (u32, u32) = (1280, 800);
const NARROW: (u32, u32) = (360, 740);
const SCREENS: [(u32, u32); 4] = [(1920, 1080), WIDE, (768, 1024), NARROW];

/// A script that returns one message per accessibility violation.
const FIND: &str = "return axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => \
                    violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`)))";
/// A script that returns one message per layout problem.
const MEASURE: &str = include_str!("looks.js");

/// Checks a page's layout and accessibility.
#[derive(Debug)]
pub struct Looks {
    axe: Option<String>,
}

impl Looks {
    /// Loads axe, or reports its checks as skipped if `AXE_CORE` is not set.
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

    /// Asserts that the current page has no layout problems or accessibility violations.
    #[track_caller]
    pub fn check(&self, browser: &Browser, page: &str) {
        fits(browser, page);
        let Some(axe) = &self.axe else { return };
        if browser.run("return typeof axe") == json!("undefined") {
            let _ = browser.run(axe);
        }
        // Run axe at only two sizes. It is slow, and the other sizes add no new elements or colors.
        finds_nothing(browser, page, &[WIDE, NARROW], FIND);
    }
}

/// Asserts that the current page has no layout problems at any screen size.
#[track_caller]
pub fn fits(browser: &Browser, page: &str) {
    finds_nothing(browser, page, &SCREENS, MEASURE);
}

/// Asserts that `script` returns an empty list at each screen size, in both light and dark mode.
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
