//! A web application under test, and the cookies of its users.

use crate::child_process::{self, ChildProcess};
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
            let mut headers = response
                .head
                .lines()
                .filter_map(|line| line.split_once(": "));
            let header = headers.find(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
            let cookie = header.and_then(|(_, value)| value.split(';').next());
            let cookie = cookie.ok_or(BenchError::failed("a login set no cookie"))?;
            Ok(Some(cookie.to_owned()))
        };
        let cookies = parallel::send(USERS, || RawConnection::open(self.address), log_in)?;
        Ok(Self { cookies, ..self })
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
