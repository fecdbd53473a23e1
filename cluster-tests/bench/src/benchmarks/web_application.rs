//! A web application under test, and the cookies of its users.

use crate::child_process::{self, ChildProcess};
use crate::machine::procfs;
use crate::requests::send_checked;
use crate::{BenchError, parallel};
use cluster_tests::load::raw_http::RawConnection;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const USERS: u64 = 1_000;

pub(crate) struct Application {
    pub(crate) process: ChildProcess,
    pub(crate) address: SocketAddr,
    cookies: Vec<String>,
}

impl Application {
    /// Starts an application that listens on the port in `PORT`.
    pub(crate) fn start(dir: &Path, command: &mut Command) -> Result<Self, BenchError> {
        let port = child_process::free_addresses(1)?[0].port();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        command.env("PORT", port.to_string());
        let mut process = ChildProcess::start(&format!("application-{port}"), dir, command)?;
        process.wait_until(|| RawConnection::open(address).is_ok())?;
        Ok(Self {
            process,
            address,
            cookies: Vec::new(),
        })
    }

    /// Logs the users in by appending each user's ID to `path`.
    pub(crate) fn log_in(self, path: &str) -> Result<Self, BenchError> {
        let log_in = |connection: &mut RawConnection, index| {
            let response =
                send_checked(connection, &get_request(&format!("{path}user-{index}"), ""))?;
            let cookies = response.head.lines().filter_map(|line| {
                let (name, value) = line.split_once(": ")?;
                let cookie = value.split(';').next();
                cookie.filter(|_| name.eq_ignore_ascii_case("set-cookie"))
            });
            match cookies.collect::<Vec<_>>().join("; ") {
                cookies if cookies.is_empty() => Err(BenchError::failed("a login set no cookie")),
                cookies => Ok(Some(cookies)),
            }
        };
        let cookies = parallel::send(USERS, || RawConnection::open(self.address), log_in)?;
        Ok(Self { cookies, ..self })
    }

    /// Reuses the logins of an application on the same cluster.
    pub(crate) fn with_cookies_of(self, other: &Self) -> Self {
        let cookies = other.cookies.clone();
        Self { cookies, ..self }
    }

    /// Includes the worker that gunicorn forks.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let pid = self.process.pid();
        [vec![pid], procfs::children(pid)].concat()
    }

    /// Builds requests whose login cookie has each of the session tokens.
    pub(crate) fn requests_with_tokens<'a>(
        &self,
        path: &str,
        tokens: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<Vec<u8>>, BenchError> {
        let mut cookies = self.cookies.iter().flat_map(|cookies| cookies.split("; "));
        let login = cookies.find_map(|cookie| cookie.split_once("=cft_"));
        let (name, _) = login.ok_or(BenchError::failed("no cookie has a session token"))?;
        let request = |token| get_request(path, &format!("{name}={token}"));
        Ok(tokens.map(request).collect())
    }

    pub(crate) fn requests(&self, path: &str) -> Vec<Vec<u8>> {
        self.cookies
            .iter()
            .map(|cookie| get_request(path, cookie))
            .collect()
    }
}

fn get_request(path: &str, cookie: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: shop.example\r\nCookie: {cookie}\r\n\r\n").into_bytes()
}
