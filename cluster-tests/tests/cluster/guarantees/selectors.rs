//! The second matrix: every selector against every way in which a session could escape it. Each test
//! is one way to escape, and also checks that another application's namesake is left alone.

use super::entry_points::{Caller, EntryPoint, expect_string};
use super::fixture::{Fixture, add_application, admin_request, new_user};
use super::provider::PROVIDER;
use super::request::Request;
use cluster_tests::conditions::wait_until;
use curfew_model::domain::Timestamp;
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Selector {
    Session,
    User,
    Tag,
    Provider,
    Application,
    Time,
}

/// One user of the shop, whose sessions are about to be revoked.
struct Scenario<'a> {
    fixture: &'a Fixture,
    forum: &'a Caller,
    selector: Selector,
    user: String,
}

fn for_each_selector(name: &str, check: impl Fn(&Scenario<'_>)) {
    let fixture = Fixture::new(name, 3);
    let forum = add_application(&fixture.cluster, "forum");
    for selector in [
        Selector::Session,
        Selector::User,
        Selector::Tag,
        Selector::Provider,
        Selector::Application,
        Selector::Time,
    ] {
        println!("checking {selector:?}");
        let scenario = Scenario {
            fixture: &fixture,
            forum: &forum,
            selector,
            user: new_user(),
        };
        let namesake = scenario.login_request(&forum).expect_status(201);
        check(&scenario);
        let status = if selector == Selector::Time { 401 } else { 200 };
        scenario
            .authenticate(&forum, &namesake)
            .expect_status(status);
    }
}

impl Scenario<'_> {
    /// Requests go to node 2, and revocations to node 1.
    fn api(&self, caller: &Caller, method: &str, path: &str) -> Request {
        self.fixture
            .client(EntryPoint::Http, 2)
            .with_caller(caller)
            .api(method, path)
    }

    fn tag(&self) -> String {
        format!("org:{}", self.user)
    }

    fn login_request(&self, caller: &Caller) -> Request {
        let id_token = PROVIDER.id_token(&caller.provider, &self.user, &new_user());
        let body = json!({"user_id": self.user, "tags": [self.tag()], "id_token": id_token});
        self.api(caller, "POST", "/v1/sessions").json(&body)
    }

    fn log_in(&self) -> Value {
        self.login_request(&self.fixture.shop).expect_status(201)
    }

    fn authenticate(&self, caller: &Caller, login: &Value) -> Request {
        let body = json!({"session_token": login["session_token"], "consistency": "strict"});
        self.api(caller, "POST", "/v1/sessions/authenticate")
            .json(&body)
    }

    fn update(&self, login: &Value, body: &Value) -> Request {
        let path = format!(
            "/v1/sessions/{}",
            expect_string(&login["session"]["session_id"])
        );
        self.api(&self.fixture.shop, "PATCH", &path).json(body)
    }

    /// Revokes by the token that `login` had when it was created, or by what else it has in common.
    fn revoke(&self, login: &Value) {
        let mut body = match self.selector {
            Selector::Session => json!({"session_token": login["session_token"]}),
            Selector::User => json!({"user_id": self.user, "application": "shop"}),
            Selector::Tag => json!({"tag": self.tag(), "application": "shop"}),
            Selector::Provider => json!({"provider": "shop"}),
            Selector::Application => json!({"application": "shop"}),
            Selector::Time => json!({"issued_before": self.time_after(login).to_string()}),
        };
        body["confirm"] = json!("everywhere");
        let request = admin_request(&self.fixture.cluster, "POST", "/v1/sessions/revoke");
        request
            .header("Curfew-Request", "operator")
            .json(&body)
            .expect_status(200);
    }

    /// Returns a cluster time that is later than the start of `login` and not in the future.
    fn time_after(&self, login: &Value) -> Timestamp {
        wait_until("cluster time advances", || {
            let body = json!({"user_id": new_user()});
            let later = self
                .api(self.forum, "POST", "/v1/sessions")
                .json(&body)
                .expect_status(201);
            Some(started_at(&later))
                .filter(|at| *at > started_at(login))
                .ok_or(later.to_string())
        })
    }
}

fn started_at(login: &Value) -> Timestamp {
    expect_string(&login["session"]["started_at"])
        .parse()
        .expect("a timestamp")
}

/// Marks a request as having begun when `login` was created.
fn in_flight_since(login: &Value, request: Request) -> Request {
    (request.header("Curfew-Request", "user"))
        .header("Curfew-Started", &started_at(login).0.to_string())
}

#[test]
fn login_in_flight_cannot_escape() {
    for_each_selector("login-in-flight", |scenario| {
        let (shop, earlier) = (&scenario.fixture.shop, scenario.log_in());
        scenario.revoke(&earlier);
        let login = || scenario.login_request(shop);
        if scenario.selector == Selector::Session {
            // The only login that depends on one session is an impersonation by its user.
            let actor = json!({"session_token": earlier["session_token"], "reason": "support"});
            let body = json!({"user_id": new_user(), "actor": actor});
            scenario
                .api(shop, "POST", "/v1/sessions")
                .json(&body)
                .expect_status(401);
        } else {
            let rejection = in_flight_since(&earlier, login()).expect_status(409);
            assert_eq!(rejection["superseded_by"]["kind"], "revocation");
            let position = expect_string(&rejection["superseded_by"]["position"]);
            login()
                .header("Curfew-Request", "later")
                .header("Curfew-After", &position)
                .expect_status(201);
        }
        login()
            .header("Curfew-Request", "operator")
            .header("Curfew-Started", &started_at(&earlier).0.to_string())
            .expect_status(201);
        let status = if scenario.selector == Selector::Time {
            409
        } else {
            201
        };
        in_flight_since(&earlier, scenario.login_request(scenario.forum)).expect_status(status);
    });
}

#[test]
fn replaced_token_cannot_escape() {
    for_each_selector("replaced-token", |scenario| {
        let (shop, login) = (&scenario.fixture.shop, scenario.log_in());
        let step_up = json!({"add_factor": {"method": "otp"}});
        let replaced = scenario.update(&login, &step_up).expect_status(200);
        scenario.authenticate(shop, &replaced).expect_status(200);
        scenario.revoke(&login);
        scenario.authenticate(shop, &replaced).expect_status(401);
        scenario.update(&login, &step_up).expect_status(409);
        let keep = json!({"user_id": scenario.user, "except_session_id": login["session"]["session_id"], "replace_token": true});
        scenario
            .api(shop, "POST", "/v1/sessions/revoke")
            .json(&keep)
            .expect_status(409);
    });
}

#[test]
fn change_of_tags_cannot_escape() {
    for_each_selector("changed-tags", |scenario| {
        let shop = &scenario.fixture.shop;
        let [elsewhere, login] = [(); 2].map(|()| scenario.log_in());
        scenario
            .update(&elsewhere, &json!({"tags": ["other"]}))
            .expect_status(200);
        scenario
            .update(&login, &json!({"tags": [scenario.tag(), "other"]}))
            .expect_status(200);
        scenario.revoke(&login);
        scenario
            .update(&login, &json!({"tags": []}))
            .expect_status(409);
        scenario.authenticate(shop, &login).expect_status(401);
        let switch_back = scenario.update(&elsewhere, &json!({"tags": [scenario.tag()]}));
        let status = if scenario.selector == Selector::Session {
            200
        } else {
            409
        };
        in_flight_since(&login, switch_back).expect_status(status);
        let is_unselected = matches!(scenario.selector, Selector::Session | Selector::Tag);
        scenario
            .authenticate(shop, &elsewhere)
            .expect_status(if is_unselected { 200 } else { 401 });
    });
}

#[test]
fn open_stream_cannot_escape() {
    for_each_selector("open-stream", |scenario| {
        let (verifier, login) = (scenario.fixture.start_verifier(3), scenario.log_in());
        let jwt = expect_string(&login["session_jwt"]);
        let verified = wait_until("the JWT is accepted", || {
            verifier.verify(&jwt).map_err(|error| error.to_string())
        });
        let mut stream = verifier.watch(&verified);
        assert!(stream.has_ended().is_none());
        scenario.revoke(&login);
        wait_until("the stream ends", || {
            stream.has_ended().ok_or("it is open".to_owned())
        });
    });
}
