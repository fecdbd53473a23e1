//! The steps of the `/data` route.

use curfew_sessions::verifier::sleep;
use curfew_sessions::{Change, Curfew, Error, Login, Revoke, Session};
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) async fn run(
    curfew: &Curfew,
    session: &Session,
    steps: &str,
) -> Result<Vec<Value>, Error> {
    let mut results = Vec::new();
    for step in serde_json::from_str::<Vec<Value>>(steps).expect("the suite sends an array") {
        results.push(run_step(curfew, session, &step).await?);
    }
    Ok(results)
}

async fn run_step(curfew: &Curfew, session: &Session, step: &Value) -> Result<Value, Error> {
    let [action, key] = [0, 1].map(|index| step[index].as_str().unwrap_or_default());
    let number = |index: usize| step[index].as_u64().expect("the step has a number");
    let data = session.data();
    match action {
        "get" => return Ok(data.get(key).await?.unwrap_or_default()),
        "remove" => return Ok(data.remove(key).await?.unwrap_or_default()),
        "append" => {
            let append = |list: &mut Vec<Value>| list.push(step[2].clone());
            return Ok(json!(data.update(key, append).await?));
        }
        "set" => data.set(key, &step[2]).await?,
        "fill" => data.set(key, "x".repeat(number(2) as usize)).await?,
        "login" => drop(session.login(Login::new(key).factor("pwd")).await?),
        "logout" => session.logout().await?,
        "logout-others" => session.logout_others().await?,
        "factor" => drop(session.add_factor("otp").await?),
        "wait" => sleep(Duration::from_millis(number(1))).await,
        "revoke" => {
            let id = key.parse().expect("the step has a session ID");
            curfew.client().revoke(Revoke::session(id)).await?;
        }
        "revoke-user" => drop(curfew.client().revoke(Revoke::user(key)).await?),
        "wait-for-end" => {
            let id = key.parse().expect("the step has a session ID");
            while curfew.client().get(id).await?.status == "active" {
                sleep(Duration::from_millis(20)).await;
            }
        }
        "login-with-tag" => drop(
            session
                .login(Login::new(key).tags(step[2].as_str()))
                .await?,
        ),
        "login-ignoring-overlap" => drop(session.login(Login::new(key).ignore_overlap()).await?),
        "set-tag" => drop(session.change(Change::new().tags([key])).await?),
        _ => panic!("unknown step {action}"),
    }
    Ok(Value::Null)
}
