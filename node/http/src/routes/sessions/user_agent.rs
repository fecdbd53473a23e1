//! Derives a readable device name, such as "Chrome on macOS", from the `User-Agent` of a browser or
//! app.

/// Maximum length of an app or model name.
const NAME_MAX_CHARS: usize = 40;
const UNKNOWN_APP: &str = "App";

/// Maps `User-Agent` substrings to operating systems. Order matters: Windows Phone also claims to
/// be Android, and Android to be Linux.
const SYSTEMS: &[(&str, &str)] = &[
    ("Windows Phone", "Windows Phone"),
    ("Xbox", "Xbox"),
    ("PlayStation", "PlayStation"),
    ("iPhone", "iPhone"),
    ("iPad", "iPad"),
    ("iPod", "iPod"),
    ("Android", "Android"),
    ("CrOS", "ChromeOS"),
    ("Windows", "Windows"),
    ("Macintosh", "macOS"),
    ("macOS", "macOS"),
    ("Linux", "Linux"),
    ("FreeBSD", "FreeBSD"),
];

/// Maps `User-Agent` substrings to browsers. Chrome and Safari come late because most other
/// browsers also mention them.
const BROWSERS: &[(&str, &str)] = &[
    ("Edg/", "Edge"),
    ("EdgA/", "Edge"),
    ("EdgiOS/", "Edge"),
    ("Edge/", "Edge"),
    ("OPR/", "Opera"),
    ("OPT/", "Opera"),
    ("SamsungBrowser/", "Samsung Internet"),
    ("Vivaldi/", "Vivaldi"),
    ("YaBrowser/", "Yandex Browser"),
    ("DuckDuckGo/", "DuckDuckGo"),
    ("Ddg/", "DuckDuckGo"),
    ("FBAN/", "Facebook"),
    ("Instagram ", "Instagram"),
    ("FxiOS/", "Firefox"),
    ("Firefox/", "Firefox"),
    ("Electron/", UNKNOWN_APP),
    // An Android WebView.
    ("; wv)", UNKNOWN_APP),
    ("CriOS/", "Chrome"),
    ("Chrome/", "Chrome"),
    ("Trident/", "Internet Explorer"),
    ("MSIE ", "Internet Explorer"),
    ("Safari/", "Safari"),
    // An iOS web view reports only the engine.
    ("AppleWebKit/", UNKNOWN_APP),
];

/// Returns a display name for the device, or `None` if the user agent is unrecognized.
pub(super) fn device_name(user_agent: &str) -> Option<String> {
    match (parse_browser(user_agent), parse_os(user_agent)) {
        (Some(browser), Some(system)) => Some(format!("{browser} on {system}")),
        (browser, system) => browser.or_else(|| system.map(str::to_owned)),
    }
}

/// Returns the operating system, such as "macOS".
pub(super) fn parse_os(user_agent: &str) -> Option<&'static str> {
    first_match(SYSTEMS, user_agent)
}

/// Returns the browser or app, such as "Chrome".
pub(super) fn parse_browser(user_agent: &str) -> Option<String> {
    if user_agent.starts_with("Mozilla/") {
        first_match(BROWSERS, user_agent).map(|browser| match (browser, parse_os(user_agent)) {
            // Minor browsers on non-Apple systems also claim to be Safari.
            ("Safari", Some("Android" | "Linux" | "Windows")) => "Browser".to_owned(),
            _ => browser.to_owned(),
        })
    } else {
        parse_app_name(user_agent)
    }
}

/// Extracts the model from `(Linux; Android 15; Pixel 9 Build/AP4A)`. Only Android reports a model.
pub(super) fn parse_model(user_agent: &str) -> Option<&str> {
    let (_, rest) = user_agent.split_once("; Android ")?;
    let (_, model) = rest.split_once("; ")?;
    let model = model.split([';', ')']).next()?;
    let model = model.split(" Build/").next()?.trim();
    // Instead of the model, Chrome sends `K`, Firefox sends the device type, and old browsers send
    // the locale.
    let is_locale =
        model.len() == 5 && model.as_bytes()[2] == b'-' && model.starts_with(char::is_lowercase);
    let is_model = !is_locale && !["", "K", "wv", "Mobile", "Tablet"].contains(&model);
    (is_model && model.chars().count() <= NAME_MAX_CHARS).then_some(model)
}

fn first_match(table: &[(&str, &'static str)], user_agent: &str) -> Option<&'static str> {
    let entry = table
        .iter()
        .find(|(pattern, _)| user_agent.contains(pattern));
    entry.map(|(_, name)| *name)
}

/// Extracts the app name from `My%20Shop/4.2 (iPhone; iOS 18.1)`.
fn parse_app_name(user_agent: &str) -> Option<String> {
    let name = user_agent.split(['/', '(']).next()?.replace("%20", " ");
    let name = name.trim();
    let is_valid = name.chars().count() <= NAME_MAX_CHARS
        && name.chars().any(char::is_alphabetic)
        && name
            .chars()
            .all(|c| c.is_alphanumeric() || " .-_+&'".contains(c));
    match name {
        // Android libraries whose default user agent does not include the app's name.
        "Dalvik" | "okhttp" => Some(UNKNOWN_APP.to_owned()),
        _ => is_valid.then(|| name.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn model_parsing_ignores_placeholders() {
        for (platform, expected) in [
            ("Linux; Android 15; Pixel 9", Some("Pixel 9")),
            (
                "Linux; U; Android 14; SM-S918B Build/UP1A; wv",
                Some("SM-S918B"),
            ),
            ("Linux; Android 10; K", None),
            ("Linux; U; Android 4.4; en-us; Nexus 5", None),
            ("Android 15; Mobile; rv:133.0", None),
            ("Macintosh; Intel Mac OS X 10_15_7", None),
            ("Linux; Android 15", None),
        ] {
            let user_agent =
                format!("Mozilla/5.0 ({platform}) AppleWebKit/537.36 (KHTML, like Gecko)");
            assert_eq!(parse_model(&user_agent), expected, "{platform}");
        }
    }

    #[test]
    fn common_user_agents_get_readable_names() {
        let webkit = "AppleWebKit/537.36 (KHTML, like Gecko)";
        let apple = "AppleWebKit/605.1.15 (KHTML, like Gecko)";
        let mac = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7)";
        let windows = "Mozilla/5.0 (Windows NT 10.0; Win64; x64)";
        let iphone = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_1 like Mac OS X)";
        let android = "Mozilla/5.0 (Linux; Android 15; Pixel 9";
        for (user_agent, name) in [
            (
                format!("{mac} {webkit} Chrome/131.0.0.0 Safari/537.36"),
                "Chrome on macOS",
            ),
            (
                format!("{mac} {apple} Version/18.1 Safari/605.1.15"),
                "Safari on macOS",
            ),
            (
                format!("{iphone} {apple} Version/18.1 Mobile/15E148 Safari/604.1"),
                "Safari on iPhone",
            ),
            (
                format!("{iphone} {apple} CriOS/131.0 Mobile/15E148 Safari/604.1"),
                "Chrome on iPhone",
            ),
            (format!("{iphone} {apple} Mobile/15E148"), "App on iPhone"),
            (
                format!("{windows} {webkit} Chrome/131.0.0.0 Safari/537.36 Edg/131.0.0.0"),
                "Edge on Windows",
            ),
            (
                format!("{windows} {webkit} Chrome/131.0.0.0 Safari/537.36 OPR/115.0.0.0"),
                "Opera on Windows",
            ),
            (
                "Mozilla/5.0 (X11; Linux x86_64; rv:133.0) Gecko/20100101 Firefox/133.0".to_owned(),
                "Firefox on Linux",
            ),
            (
                "Mozilla/5.0 (Windows NT 10.0; Trident/7.0; rv:11.0) like Gecko".to_owned(),
                "Internet Explorer on Windows",
            ),
            (
                format!("{android}) {webkit} Chrome/131.0.0.0 Mobile Safari/537.36"),
                "Chrome on Android",
            ),
            (
                format!("{android}; wv) {webkit} Version/4.0 Chrome/131.0.0.0 Safari/537.36"),
                "App on Android",
            ),
            (
                format!("{android}) {webkit} SamsungBrowser/27.0 Chrome/125.0 Safari/537.36"),
                "Samsung Internet on Android",
            ),
            (
                format!("{android}) {webkit} Version/4.0 Mobile Safari/534.30"),
                "Browser on Android",
            ),
            (
                "Mozilla/5.0 (X11; CrOS x86_64 14541.0.0) Chrome/131.0.0.0 Safari/537.36"
                    .to_owned(),
                "Chrome on ChromeOS",
            ),
            (
                "My%20Shop/4.2 (iPhone; iOS 18.1; Scale/3.00)".to_owned(),
                "My Shop on iPhone",
            ),
            ("MyShop/7 CFNetwork/1568 Darwin/24.1.0".to_owned(), "MyShop"),
            (
                "Dalvik/2.1.0 (Linux; U; Android 15; Pixel 9)".to_owned(),
                "App on Android",
            ),
            ("curl/8.11.0".to_owned(), "curl"),
            ("Mozilla/5.0 (Macintosh)".to_owned(), "macOS"),
        ] {
            assert_eq!(
                device_name(&user_agent).as_deref(),
                Some(name),
                "{user_agent}"
            );
        }
    }

    #[test]
    fn unrecognized_user_agent_has_no_name() {
        let long = "x".repeat(NAME_MAX_CHARS + 1);
        for user_agent in [
            "",
            " ",
            "/",
            "1.0",
            "Mozilla/5.0",
            "<b>x</b>",
            "a\nb",
            &long,
        ] {
            assert_eq!(device_name(user_agent), None, "{user_agent:?}");
        }
    }

    /// Strings that mix fragments of real user agents with arbitrary text.
    fn user_agent() -> impl Strategy<Value = String> {
        let parts: Vec<&str> = SYSTEMS
            .iter()
            .chain(BROWSERS)
            .map(|(part, _)| *part)
            .collect();
        let part = prop_oneof![
            prop::sample::select(parts).prop_map(str::to_owned),
            Just("Mozilla/5.0 (".to_owned()),
            ".{0,60}",
        ];
        prop::collection::vec(part, 0..8).prop_map(|parts| parts.concat())
    }

    proptest! {
        #[test]
        fn device_name_is_short_and_printable(user_agent in user_agent()) {
            if let Some(name) = device_name(&user_agent) {
                prop_assert!(!name.is_empty() && name.chars().count() <= 60, "{name:?}");
                prop_assert!(!name.chars().any(char::is_control), "{name:?}");
            }
        }
    }
}
