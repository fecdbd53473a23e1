//! The format of a scenario file: settings, named keys and JWTs, and timed steps.

use super::node::{ScriptedNode, WALL_MS};
use super::signer::{Jwt, Signer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The verifier's boot clock at the start of a scenario.
pub(crate) const BOOT_US: u64 = 1_000_000_000;

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    pub(crate) name: String,
    /// What the scenario demonstrates.
    pub(crate) says: String,
    pub(crate) settings: ScenarioSettings,
    /// JWKS response bodies, by name.
    pub(crate) jwks: BTreeMap<String, String>,
    pub(crate) jwts: BTreeMap<String, String>,
    pub(crate) steps: Vec<Step>,
}

/// The verifier's settings.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScenarioSettings {
    pub(crate) issuer: String,
    pub(crate) audience: String,
    pub(crate) leeway_seconds: u64,
}

/// An action and the verifier's clock readings when it occurs.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct Step {
    pub(crate) boot_us: u64,
    pub(crate) wall_ms: u64,
    #[serde(flatten)]
    pub(crate) action: Action,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    /// The verifier sends a request with this nonce.
    Ask(String),
    /// A revocation list response arrives.
    List(String),
    /// An acknowledgment response arrives.
    Ack(String),
    /// The JWKS with this name arrives.
    Jwks(String),
    /// A new stream begins.
    Opened(bool),
    /// Text arrives on the stream.
    Stream {
        text: String,
        /// The exact follow-up actions expected of the verifier. Not checked if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        due: Option<Vec<String>>,
    },
    /// Asserts the verdict for the named JWT.
    Verify { jwt: String, verdict: Verdict },
    /// Asserts the verifier's resume position.
    Position(String),
    /// Asserts the number of stored revocations.
    Remembered(usize),
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Debug)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Accepted,
    VerifierStale,
    TokenInvalid,
    TokenExpired,
    SessionRevoked,
    SessionChanged,
}

impl Scenario {
    /// Serializes the scenario with one line per key set, JWT, and step.
    pub(crate) fn to_json(&self) -> String {
        let line = |value: &dyn erased::ToJsonLine| value.to_json_line();
        let mut text = format!(
            "{{\n\"name\": {},\n\"says\": {},\n",
            line(&self.name),
            line(&self.says)
        );
        let _ = writeln!(text, "\"settings\": {},", line(&self.settings));
        for (name, entries) in [("jwks", &self.jwks), ("jwts", &self.jwts)] {
            let entries: Vec<String> = entries
                .iter()
                .map(|(name, text)| format!("  {}: {}", line(name), line(text)))
                .collect();
            let _ = writeln!(text, "\"{name}\": {{\n{}\n}},", entries.join(",\n"));
        }
        let steps: Vec<String> = self
            .steps
            .iter()
            .map(|step| format!("  {}", line(step)))
            .collect();
        let _ = write!(text, "\"steps\": [\n{}\n]\n}}\n", steps.join(",\n"));
        text
    }

    /// Blanks out the keys and JWTs, which differ on every run.
    pub(crate) fn without_random_data(&self) -> Self {
        let blank = |entries: &BTreeMap<String, String>| {
            entries
                .keys()
                .map(|name| (name.clone(), String::new()))
                .collect()
        };
        Self {
            jwks: blank(&self.jwks),
            jwts: blank(&self.jwts),
            ..self.clone()
        }
    }
}

mod erased {
    /// Object-safe serialization to single-line JSON.
    pub(crate) trait ToJsonLine {
        fn to_json_line(&self) -> String;
    }

    impl<T: serde::Serialize> ToJsonLine for T {
        fn to_json_line(&self) -> String {
            serde_json::to_string(self).expect("value is serializable")
        }
    }
}

/// Builds a scenario. Time starts at 0, and the verifier's and nodes' clocks advance with it unless
/// the scenario changes them.
pub(crate) struct ScenarioBuilder {
    pub(crate) scenario: Scenario,
    pub(crate) signer: Signer,
    pub(crate) now_us: u64,
    /// How far the verifier's wall clock is ahead of true time.
    pub(crate) wall_offset_ms: i64,
    /// How far the verifier's boot clock is ahead of true time.
    pub(crate) boot_offset_us: i64,
    request_count: u64,
}

impl ScenarioBuilder {
    pub(crate) fn new(signer: &Signer, name: &str, description: &str) -> Self {
        let settings = ScenarioSettings {
            issuer: super::signer::ISSUER.to_owned(),
            audience: super::signer::AUDIENCE.to_owned(),
            leeway_seconds: 5,
        };
        let scenario = Scenario {
            name: name.to_owned(),
            says: description.to_owned(),
            settings,
            jwks: BTreeMap::new(),
            jwts: BTreeMap::new(),
            steps: Vec::new(),
        };
        let mut builder = Self {
            scenario,
            signer: signer.clone(),
            now_us: 0,
            wall_offset_ms: 0,
            boot_offset_us: 0,
            request_count: 0,
        };
        builder.add_jwts(&[
            ("ada", Jwt::valid("ada", 1, 10)),
            ("bob", Jwt::valid("bob", 2, 20)),
            ("bob2", Jwt::valid("bob", 3, 30)),
            ("cyd", Jwt::valid("cyd", 4, 40)),
        ]);
        builder
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_us / 1000
    }

    /// Advances the scenario to this time, in milliseconds.
    pub(crate) fn at(&mut self, ms: u64) -> &mut Self {
        self.at_micros(ms * 1000)
    }

    /// Advances the scenario to this time, in microseconds.
    pub(crate) fn at_micros(&mut self, us: u64) -> &mut Self {
        assert!(
            us >= self.now_us,
            "{}: time must not go backward",
            self.scenario.name
        );
        self.now_us = us;
        self
    }

    /// Returns the verifier's current boot clock reading.
    pub(crate) fn boot_us(&self) -> u64 {
        (BOOT_US + self.now_us)
            .checked_add_signed(self.boot_offset_us)
            .expect("clock is not negative")
    }

    /// Adds a step at the current time.
    pub(crate) fn step(&mut self, action: Action) -> &mut Self {
        let wall_ms = (WALL_MS + self.now_ms())
            .checked_add_signed(self.wall_offset_ms)
            .expect("clock is not negative");
        self.scenario.steps.push(Step {
            boot_us: self.boot_us(),
            wall_ms,
            action,
        });
        self
    }

    /// Adds a step that sends a request, and returns its nonce.
    pub(crate) fn send_request(&mut self) -> String {
        self.request_count += 1;
        let nonce = format!("nonce-{}", self.request_count);
        self.step(Action::Ask(nonce.clone()));
        nonce
    }

    /// Signs and adds named JWTs.
    pub(crate) fn add_jwts(&mut self, jwts: &[(&str, Jwt)]) -> &mut Self {
        for (name, jwt) in jwts {
            self.scenario
                .jwts
                .insert((*name).to_owned(), self.signer.sign(jwt));
        }
        self
    }

    /// Adds an arbitrary string as a token.
    pub(crate) fn add_token(&mut self, name: &str, text: String) -> &mut Self {
        self.scenario.jwts.insert(name.to_owned(), text);
        self
    }

    pub(crate) fn deliver_jwks(&mut self, name: &str, text: String) -> &mut Self {
        self.scenario.jwks.insert(name.to_owned(), text);
        self.step(Action::Jwks(name.to_owned()))
    }

    /// Adds text that arrives on the stream now.
    pub(crate) fn stream(&mut self, text: &str) -> &mut Self {
        self.step(Action::Stream {
            text: text.to_owned(),
            due: None,
        })
    }

    /// Like `stream`, but also asserts that exactly the actions in `due` follow.
    pub(crate) fn stream_expecting(&mut self, text: &str, due: &[&str]) -> &mut Self {
        self.step(Action::Stream {
            text: text.to_owned(),
            due: Some(due.iter().map(|action| (*action).to_owned()).collect()),
        })
    }

    pub(crate) fn verify(&mut self, jwt: &str, verdict: Verdict) -> &mut Self {
        assert!(
            self.scenario.jwts.contains_key(jwt),
            "{}: there is no {jwt}",
            self.scenario.name
        );
        self.step(Action::Verify {
            jwt: jwt.to_owned(),
            verdict,
        })
    }

    /// Makes the verifier fresh by delivering the keys, an empty list, and a `hello` from `node`.
    pub(crate) fn bootstrap(&mut self, node: &ScriptedNode) -> &mut Self {
        let keys = self.signer.jwks();
        self.deliver_jwks("all", keys)
            .fetch_list(node, &[])
            .subscribe(node)
    }

    /// Adds a revocation list request and its response.
    pub(crate) fn fetch_list(&mut self, node: &ScriptedNode, revocations: &[String]) -> &mut Self {
        let nonce = self.send_request();
        let body = node.list(self.now_ms(), Some(&nonce), revocations, None);
        self.step(Action::List(body))
    }

    /// Opens a stream and delivers its `hello`.
    pub(crate) fn subscribe(&mut self, node: &ScriptedNode) -> &mut Self {
        let nonce = self.send_request();
        let hello = node.hello(self.now_ms(), Some(&nonce));
        self.step(Action::Opened(true)).stream(&hello)
    }
}
