//! A new user connects an application through the console. Skipped if `chromium` or `chromedriver`
//! is not installed.
//!
//! 1. An empty cluster's overview leads to a new application. The dialog shows its environment.
//! 2. The application's page shows the examples from the manual. Its link saves a CA as a file.
//! 3. An anonymous session and then a user's session are saved through the pasted Redis URL. The
//!    page shows both.
//! 4. The overview counts the anonymous session separately, and its times include the time zone.
//! 5. The search finds a user by one word of the ID. The page escapes invisible characters and
//!    revokes the correct session.
//! 6. On a phone, the header takes at most a tenth of the screen, and the menu is behind a button.
//! 7. The node is killed, and the tab's title reports it.

use super::helpers::{ESCAPE, close_dialog, open_view, sign_in};
use cluster_tests::browser::Browser;
use cluster_tests::browser::accessibility::PageChecker;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_until;
use cluster_tests::redis_client::{RedisClient, RedisReply};
use cluster_tests::stored_sessions::login_value;
use serde_json::{Value, json};

const PHONE_VIEWPORT: (u32, u32) = (360, 640);

#[test]
fn console_connects_the_first_application() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(reason) => return test_support::skip(&reason),
    };
    let plan = ClusterPlan::new("first_application", 1)
        .redis(&[])
        .sentinels();
    let cluster =
        TestCluster::launch_with(plan.settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS));
    let checker = PageChecker::load();
    let zone = json!({"timezoneId": "Asia/Tokyo"});
    browser.devtools("Emulation.setTimezoneOverride", &zone);
    browser.navigate(&format!("http://{}/console", cluster.admin(1)));
    sign_in(
        &browser,
        cluster.root_key(),
        "Connect your first application",
    );
    checker.check(&browser, "an empty cluster");

    browser.click("Add an application");
    browser.type_text("name", "shop\n");
    browser.wait_for_text("Save these lines as shop.env");
    browser.wait_for_text("needs 3 nodes to survive the loss of one");
    let lines = browser.run("return document.querySelector('dialog pre').innerText");
    let mut lines = lines.as_str().expect("the lines").lines();
    let url = lines.find_map(|line| line.strip_prefix("REDIS_URL=redis://:"));
    let (key, address) = url.and_then(|url| url.split_once('@')).expect("a URL");
    browser.click("I have saved it");
    browser.wait_for_text("Waiting for the first session");
    browser.wait_for_text("CURFEW_API_KEY=YOUR_API_KEY");
    open_view(&browser, "overview", "shop has no users yet");
    browser.click("Connect it");
    browser.wait_for_text("Waiting for the first user");
    check_examples_match_manual(&browser);
    check_ca_download(&browser);

    let address = address.parse().expect("an address");
    let mut redis = RedisClient::connect(address, key).expect("the pasted URL works");
    let mut save = |key, value: Value| {
        let reply = redis.request_with_retry(&["SET", key, &value.to_string(), "EX", "600"]);
        assert_eq!(reply, RedisReply::Simple("OK".to_owned()));
    };
    save("sess:1", json!({"cart": 1}));
    browser.wait_for_text("The first session has arrived");
    browser.wait_for_text("curfew applications fields shop");
    checker.check(&browser, "an application");
    save("sess:2", login_value("ann", 1));
    save("sess:3", json!({"cart": 2}));
    browser.wait_for_text("The first user has arrived");
    browser.wait_for_js("!document.body.innerText.includes('applications fields')");

    check_anonymous_session_count(&browser);
    check_invisible_characters_are_escaped(&browser, &checker, &cluster);
    check_mobile_layout(&browser);
    assert_eq!(browser.console_errors(), Vec::<String>::new());

    cluster.kill(1);
    browser.wait_for_js("document.title === '✕ Connection lost – Live – Curfew'");
}

fn check_examples_match_manual(browser: &Browser) {
    let links = "return [...document.querySelectorAll('main nav a')].map((a) => [a.hash.slice(2), a.innerText])";
    let links: Vec<(String, String)> = serde_json::from_value(browser.run(links)).expect("links");
    assert_eq!(links.len(), 10);
    let _ = browser.run("scrollTo(0, 100)");
    for (route, framework) in links {
        let page = match &*framework {
            _ if route.contains("code=redis-") => "use/redis-clients.md",
            "Express" | "Fastify" | "Next.js" => "use/node.md",
            _ => "use/python.md",
        };
        let path = format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).expect("the page");
        open_view(browser, &route, "Code");
        assert_eq!(browser.run("return scrollY"), json!(100));
        let script = "return [...document.querySelectorAll('[data-key=Code] pre')].map((pre) => pre.textContent)";
        let examples: Vec<String> = serde_json::from_value(browser.run(script)).expect("programs");
        let contains_block = |text: &str, example: &String| {
            let mut blocks = text.split("```").filter_map(|block| block.split_once('\n'));
            blocks.any(|(_, block)| block.trim_end() == example)
        };
        for example in &examples {
            assert!(
                contains_block(&text, example),
                "node/http/console/access/programs.js differs from docs/{page}:\n{example}"
            );
        }
        let text = text.replace("\n### ", "\n## ");
        let mut sections = text.split("\n## ");
        let section = sections.find(|section| section.lines().next() == Some(&framework));
        let last = examples.last().expect("a program");
        assert!(
            contains_block(section.expect("a section"), last),
            "{route}:\n{last}"
        );
    }
}

/// This cluster has no CA because the harness doesn't support TLS, so the test adds the link
/// itself.
fn check_ca_download(browser: &Browser) {
    let pem = "-----BEGIN CERTIFICATE-----\na+b/c==\n-----END CERTIFICATE-----\n";
    let variable = json!({"name": "CURFEW_CA_FILE", "value": "curfew-ca.pem"});
    let connection = json!({"environment": [variable], "ca_pem": pem});
    let dir = tempfile::tempdir().expect("a temporary directory");
    let download_settings = json!({"behavior": "allow", "downloadPath": dir.path()});
    browser.devtools("Browser.setDownloadBehavior", &download_settings);
    let _ = browser.run(&format!(
        "return import('/console/connection.js').then(({{ caDownload }}) => document.body.prepend(caDownload({connection})))"
    ));
    browser.click("Download curfew-ca.pem");
    wait_until("the file has the CA", || {
        match std::fs::read_to_string(dir.path().join("curfew-ca.pem")) {
            Ok(text) if text == pem => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let _ = browser.run("document.querySelector('.download').remove()");
}

fn check_anonymous_session_count(browser: &Browser) {
    open_view(browser, "overview", "Anonymous sessions");
    for (index, name, count) in [(0, "User", 1), (1, "Anonymous", 2)] {
        let tile = format!("document.querySelectorAll('.tile')[{index}]");
        browser.wait_for_js(&format!(
            "{tile}.innerText.startsWith('{name} sessions\\n{count}\\n')
             && [...{tile}.querySelectorAll('title')].at(-1).textContent.endsWith(' GMT+9: {count} active')"
        ));
    }
    browser.wait_for_js(r"/Logins since [^\n]*\d\d:\d\d GMT\+9\n/.test(document.body.innerText)");
    browser.wait_for_js("document.querySelector('main time').title.includes('GMT+9')");
    browser.wait_for_js("!document.querySelector('.invitation')");
}

fn check_invisible_characters_are_escaped(
    browser: &Browser,
    checker: &PageChecker,
    cluster: &TestCluster,
) {
    let cases = include_str!("../../../../node/tests/visible.json");
    let mismatches = browser.run(&format!(
        "return import('/console/parts.js').then(({{ named }}) =>
           {cases}.filter(([, sent, shown]) => named(sent).textContent !== (shown ?? sent)))"
    ));
    assert_eq!(mismatches, json!([]));

    let client = cluster.client("test");
    let device =
        json!({"attributes": {"device_name": "Mac\u{200b}Book", "a\u{2066}": "b\u{3164}"}});
    let evil = client.start_with(1, "evil\u{202e}gnp.exe", device);
    let evil = evil.expect_applied("a login");
    browser.type_text("what", "GNP\n");
    browser.wait_for_js("document.querySelector('h1').innerText === 'evil<U+202E>gnp.exe'");
    browser.click("Details");
    checker.check(browser, "escapes");
    let _ =
        browser.run("document.querySelector('[aria-label=\"Revoke Mac<U+200B>Book\"]').click()");
    browser.wait_for_text("Revoke the session for evil<U+202E>gnp.exe on Mac<U+200B>Book?");
    browser.wait_for_js(r"!/[\u202e\u200b\u2066\u3164]/.test(document.body.outerHTML)");
    close_dialog(browser);
    browser.click("Revoke all");
    browser.click("Revoke 1 session");
    browser.wait_for_text("Revoked everywhere after");
    assert_eq!(
        client.is_session_active(1, &evil.id, ReadLevel::Strict),
        Ok(false)
    );
    close_dialog(browser);
}

fn check_mobile_layout(browser: &Browser) {
    let is_closed =
        "document.querySelector('main').getBoundingClientRect().top + scrollY <= innerHeight / 10";
    let open_menu = || {
        browser.wait_for_js(is_closed);
        let _ = browser.run(
            "const menu = document.querySelector('[aria-label=Menu]'); menu.focus(); menu.click()",
        );
        browser.wait_for_text("Sign out");
    };
    browser.set_viewport(PHONE_VIEWPORT.0, PHONE_VIEWPORT.1, "light");
    open_menu();
    browser.send_keys(ESCAPE);
    open_menu();
    browser.click("Live");
    browser.wait_for_text("Revocations");
    browser.wait_for_js(is_closed);
}
