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

use super::console::{ESCAPE, close, sign_in, view};
use cluster_tests::browser::Browser;
use cluster_tests::browser::looks::Looks;
use cluster_tests::client::ReadLevel;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::wait_until;
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use cluster_tests::stored::login_value;
use serde_json::{Value, json};

const PHONE: (u32, u32) = (360, 640);

#[test]
fn console_connects_the_first_application() {
    let browser = match Browser::start() {
        Ok(browser) => browser,
        Err(why) => return test_support::skip(&why),
    };
    let plan = ClusterPlan::new("first_application", 1)
        .redis(&[])
        .sentinels();
    let cluster =
        TestCluster::formed_as(plan.settings(cluster_tests::cluster::LONG_TIMEOUT_SETTINGS));
    let looks = Looks::load();
    let zone = json!({"timezoneId": "Asia/Tokyo"});
    browser.devtools("Emulation.setTimezoneOverride", &zone);
    browser.go(&format!("http://{}/console", cluster.admin(1)));
    sign_in(
        &browser,
        cluster.root_key(),
        "Connect your first application",
    );
    looks.check(&browser, "an empty cluster");

    browser.clicks("Add an application");
    browser.types("name", "shop\n");
    browser.sees("Save these lines as shop.env");
    browser.sees("needs 3 nodes to survive the loss of one");
    let lines = browser.run("return document.querySelector('dialog pre').innerText");
    let mut lines = lines.as_str().expect("the lines").lines();
    let url = lines.find_map(|line| line.strip_prefix("REDIS_URL=redis://:"));
    let (key, address) = url.and_then(|it| it.split_once('@')).expect("a URL");
    browser.clicks("I have saved it");
    browser.sees("Waiting for the first session");
    browser.sees("CURFEW_API_KEY=YOUR_API_KEY");
    view(&browser, "overview", "shop has no users yet");
    browser.clicks("Connect it");
    browser.sees("Waiting for the first user");
    has_the_programs_of_the_documents(&browser);
    saves_a_ca(&browser);

    let address = address.parse().expect("an address");
    let mut redis = RedisClient::connect(address, key).expect("the pasted URL works");
    let mut save = |key, value: Value| {
        let answer = redis.ask_until_applied(&["SET", key, &value.to_string(), "EX", "600"]);
        assert_eq!(answer, RedisAnswer::Word("OK".to_owned()));
    };
    save("sess:1", json!({"cart": 1}));
    browser.sees("The first session has arrived");
    browser.sees("curfew applications fields shop");
    looks.check(&browser, "an application");
    save("sess:2", login_value("ann", 1));
    save("sess:3", json!({"cart": 2}));
    browser.sees("The first user has arrived");
    browser.waits("!document.body.innerText.includes('applications fields')");

    counts_visitors_apart(&browser);
    shows_escapes(&browser, &looks, &cluster);
    leaves_room_on_a_phone(&browser);
    assert_eq!(browser.complaints(), Vec::<String>::new());

    cluster.kill(1);
    browser.waits("document.title === '✕ Connection lost – Live – Curfew'");
}

fn has_the_programs_of_the_documents(browser: &Browser) {
    let links = "return [...document.querySelectorAll('main nav a')].map((it) => [it.hash.slice(2), it.innerText])";
    let links: Vec<(String, String)> = serde_json::from_value(browser.run(links)).expect("links");
    assert_eq!(links.len(), 10);
    let _ = browser.run("scrollTo(0, 100)");
    for (address, framework) in links {
        let page = match &*framework {
            _ if address.contains("code=redis-") => "use/redis-clients.md",
            "Express" | "Fastify" | "Next.js" => "use/node.md",
            _ => "use/python.md",
        };
        let path = format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).expect("the page");
        view(browser, &address, "Code");
        assert_eq!(browser.run("return scrollY"), json!(100));
        let shown = "return [...document.querySelectorAll('[data-key=Code] pre')].map((it) => it.textContent)";
        let shown: Vec<String> = serde_json::from_value(browser.run(shown)).expect("programs");
        let has = |text: &str, program: &String| {
            let mut blocks = text.split("```").filter_map(|it| it.split_once('\n'));
            blocks.any(|(_, block)| block.trim_end() == program)
        };
        for program in &shown {
            assert!(
                has(&text, program),
                "node/http/console/access/programs.js differs from docs/{page}:\n{program}"
            );
        }
        let text = text.replace("\n### ", "\n## ");
        let mut sections = text.split("\n## ");
        let own = sections.find(|it| it.lines().next() == Some(&framework));
        let last = shown.last().expect("a program");
        assert!(has(own.expect("a section"), last), "{address}:\n{last}");
    }
}

/// This cluster has no CA because the harness doesn't support TLS, so the test adds the link
/// itself.
fn saves_a_ca(browser: &Browser) {
    let pem = "-----BEGIN CERTIFICATE-----\na+b/c==\n-----END CERTIFICATE-----\n";
    let variable = json!({"name": "CURFEW_CA_FILE", "value": "curfew-ca.pem"});
    let connection = json!({"environment": [variable], "ca_pem": pem});
    let folder = tempfile::tempdir().expect("a folder");
    let allowed = json!({"behavior": "allow", "downloadPath": folder.path()});
    browser.devtools("Browser.setDownloadBehavior", &allowed);
    let _ = browser.run(&format!(
        "return import('/console/connection.js').then(({{ caDownload }}) => document.body.prepend(caDownload({connection})))"
    ));
    browser.clicks("Download curfew-ca.pem");
    wait_until("the file has the CA", || {
        match std::fs::read_to_string(folder.path().join("curfew-ca.pem")) {
            Ok(text) if text == pem => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let _ = browser.run("document.querySelector('.download').remove()");
}

fn counts_visitors_apart(browser: &Browser) {
    view(browser, "overview", "Anonymous sessions");
    for (at, name, count) in [(0, "User", 1), (1, "Anonymous", 2)] {
        let tile = format!("document.querySelectorAll('.tile')[{at}]");
        browser.waits(&format!(
            "{tile}.innerText.startsWith('{name} sessions\\n{count}\\n')
             && [...{tile}.querySelectorAll('title')].at(-1).textContent.endsWith(' GMT+9: {count} active')"
        ));
    }
    browser.waits(r"/Logins since [^\n]*\d\d:\d\d GMT\+9\n/.test(document.body.innerText)");
    browser.waits("document.querySelector('main time').title.includes('GMT+9')");
    browser.waits("!document.querySelector('.invitation')");
}

fn shows_escapes(browser: &Browser, looks: &Looks, cluster: &TestCluster) {
    let cases = include_str!("../../../../node/tests/visible.json");
    let wrong = browser.run(&format!(
        "return import('/console/parts.js').then(({{ named }}) =>
           {cases}.filter(([, sent, shown]) => named(sent).textContent !== (shown ?? sent)))"
    ));
    assert_eq!(wrong, json!([]));

    let client = cluster.client("test");
    let device =
        json!({"attributes": {"device_name": "Mac\u{200b}Book", "a\u{2066}": "b\u{3164}"}});
    let evil = client.start_with(1, "evil\u{202e}gnp.exe", device);
    let evil = evil.done("a login");
    browser.types("what", "GNP\n");
    browser.waits("document.querySelector('h1').innerText === 'evil<U+202E>gnp.exe'");
    browser.clicks("Details");
    looks.check(browser, "escapes");
    let _ =
        browser.run("document.querySelector('[aria-label=\"Revoke Mac<U+200B>Book\"]').click()");
    browser.sees("Revoke the session for evil<U+202E>gnp.exe on Mac<U+200B>Book?");
    browser.waits(r"!/[\u202e\u200b\u2066\u3164]/.test(document.body.outerHTML)");
    close(browser);
    browser.clicks("Revoke all");
    browser.clicks("Revoke 1 session");
    browser.sees("Rejected everywhere after");
    assert_eq!(client.look(1, &evil.session, ReadLevel::Strict), Ok(false));
    close(browser);
}

fn leaves_room_on_a_phone(browser: &Browser) {
    let is_closed =
        "document.querySelector('main').getBoundingClientRect().top + scrollY <= innerHeight / 10";
    let opens = || {
        browser.waits(is_closed);
        let _ = browser
            .run("const it = document.querySelector('[aria-label=Menu]'); it.focus(); it.click()");
        browser.sees("Sign out");
    };
    browser.looks(PHONE.0, PHONE.1, "light");
    opens();
    browser.presses(ESCAPE);
    opens();
    browser.clicks("Live");
    browser.sees("Revocations");
    browser.waits(is_closed);
}
