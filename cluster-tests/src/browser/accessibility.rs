//! Checks a page's accessibility at four widths, in both light and dark mode.

use crate::browser::Browser;
use serde_json::json;

/// The environment variable with the path to `axe.min.js`, from the `axe-core` accessibility
/// checker.
const AXE_ENV_VAR: &str = "AXE_CORE";
const WIDE: (u32, u32) = (1280, 800);
const NARROW: (u32, u32) = (360, 740);
const SCREENS: [(u32, u32); 4] = [(1920, 1080), WIDE, (768, 1024), NARROW];

/// A script that returns one message per accessibility violation.
const AXE_SCRIPT: &str = "return axe.run({ resultTypes: ['violations'], preload: false }).then(({ violations }) => \
                    violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`)))";
/// A script that returns one message per layout problem.
const LAYOUT_SCRIPT: &str = include_str!("layout.js");

/// Checks a page's layout and accessibility.
#[derive(Debug)]
pub struct PageChecker {
    axe: Option<String>,
}

impl PageChecker {
    /// Loads axe, or reports its checks as skipped if `AXE_CORE` is not set.
    pub fn load() -> Self {
        let path = std::env::var_os(AXE_ENV_VAR);
        if path.is_none() {
            test_support::skip(
                "the checks with axe: AXE_CORE does not name the file axe.min.js of the npm package axe-core",
            );
        }
        Self {
            axe: path.map(|path| {
                std::fs::read_to_string(&path)
                    .unwrap_or_else(|error| panic!("{AXE_ENV_VAR}={}: {error}", path.display()))
            }),
        }
    }

    /// Asserts that the current page has no layout problems or accessibility violations.
    #[track_caller]
    pub fn check(&self, browser: &Browser, page: &str) {
        check_layout(browser, page);
        let Some(axe) = &self.axe else { return };
        if browser.run("return typeof axe") == json!("undefined") {
            let _ = browser.run(axe);
        }
        // Run axe at only two sizes. It is slow, and the other sizes add no new elements or colors.
        assert_no_problems(browser, page, &[WIDE, NARROW], AXE_SCRIPT);
    }
}

/// Asserts that the current page has no layout problems at any screen size.
#[track_caller]
pub fn check_layout(browser: &Browser, page: &str) {
    assert_no_problems(browser, page, &SCREENS, LAYOUT_SCRIPT);
}

/// Asserts that `script` returns an empty list at each screen size, in both light and dark mode.
#[track_caller]
fn assert_no_problems(browser: &Browser, page: &str, screens: &[(u32, u32)], script: &str) {
    for (width, height) in screens {
        for scheme in ["light", "dark"] {
            browser.set_viewport(*width, *height, scheme);
            let problems = browser.run(script);
            assert_eq!(problems, json!([]), "{page}, {scheme}, at {width} pixels");
        }
    }
    browser.set_viewport(WIDE.0, WIDE.1, "light");
}
