//! Sets cluster time back, or accepts a wall clock, when an operator asks for it (G5).
//!
//! `curfew recover clock` writes a request file to the data directory, and the node running there
//! processes it and writes a response file. Only a user with write access to the data directory can
//! do this. The files contain no secrets but have the same permissions as secret files, and a file
//! that other users could have written is rejected.

use crate::boot::runtimes::DedicatedRuntime;
use crate::config::{Secret, read_request, replace_secret_file};
use curfew_consensus::raft::{ClockRecoveryError, Cluster};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens;
use curfew_model::command::{Command, Outcome, RecoverClock, Rejection};
use curfew_model::domain::{CommandId, Timestamp};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_platform::clock::{STEP_MS, WALL_FLOOR_MS};
use curfew_platform::random;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The name of the request file in the data directory.
pub const RECOVER_CLOCK_FILE: &str = "recover-clock";
const RESPONSE_FILE: &str = "recover-clock.answer";
const POLL_INTERVAL_MS: u64 = 250;
/// How long a pending request can delay startup.
const STARTUP_DELAY_MAX_MS: u64 = 3_000;
const STARTUP_POLL_INTERVAL_MS: u64 = 20;
/// Requests expire so that a later restart doesn't execute a forgotten one.
const REQUEST_TTL_MS: u64 = 3_600_000;
/// How long a running node retries a new request. An operator who interrupted the command wouldn't
/// expect all sessions to be revoked later.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockAction {
    /// Accept this machine's wall clock as correct.
    Accept,
    /// Set cluster time back to this machine's wall clock.
    SetBack,
}

/// A clock recovery request stored in the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverClockRequest {
    data_dir: PathBuf,
    id: String,
    pub action: ClockAction,
    /// The wall clock time when the request was written, in Unix milliseconds.
    pub wall_ms: u64,
}

impl RecoverClockRequest {
    /// Durably writes a request, replacing any earlier one.
    pub fn submit(data_dir: &Path, action: ClockAction, wall_ms: u64) -> io::Result<Self> {
        let request = Self {
            data_dir: data_dir.to_owned(),
            id: random::nonce(),
            action,
            wall_ms,
        };
        let action_name = match action {
            ClockAction::Accept => "accept",
            ClockAction::SetBack => "set-back",
        };
        let text = Secret::new(format!("{} {action_name} {wall_ms}", request.id));
        replace_secret_file(&data_dir.join(RECOVER_CLOCK_FILE), &text)?;
        Ok(request)
    }

    /// Reads the request, if there is one.
    pub fn find(data_dir: &Path) -> io::Result<Option<Self>> {
        let Some(text) = read_request(&data_dir.join(RECOVER_CLOCK_FILE))? else {
            return Ok(None);
        };
        parse(data_dir, &text)
            .map(Some)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "its format is invalid"))
    }

    /// Writes the response and removes the request.
    ///
    /// # Errors
    /// The files cannot be written or removed. It is not an error if the request is already gone.
    pub fn respond(self, response: &Result<String, String>) -> io::Result<()> {
        let (status, message) = match response {
            Ok(message) => ("done", message),
            Err(reason) => ("refused", reason),
        };
        replace_secret_file(
            &self.data_dir.join(RESPONSE_FILE),
            &Secret::new(format!("{} {status} {message}", self.id)),
        )?;
        self.cancel()
    }

    /// Removes the request, so that the node does not try it again.
    ///
    /// # Errors
    /// The file cannot be removed. It is not an error if it is already gone.
    pub fn cancel(&self) -> io::Result<()> {
        remove(&self.data_dir.join(RECOVER_CLOCK_FILE))
    }

    /// Returns and removes the response to this request, or `None` if there is no response yet.
    pub fn take_response(&self) -> io::Result<Option<Result<String, String>>> {
        let path = self.data_dir.join(RESPONSE_FILE);
        let Some(text) = read_request(&path)? else {
            return Ok(None);
        };
        let mut words = text.splitn(3, ' ');
        // The file may still contain the response to an earlier request.
        let (Some(id), Some(status), Some(message)) = (words.next(), words.next(), words.next())
        else {
            return Ok(None);
        };
        if id != self.id {
            return Ok(None);
        }
        remove(&path)?;
        Ok(Some(if status == "done" {
            Ok(message.to_owned())
        } else {
            Err(message.to_owned())
        }))
    }
}

fn parse(data_dir: &Path, text: &str) -> Option<RecoverClockRequest> {
    let mut words = text.split(' ');
    let id = words.next()?;
    let action_name = words.next()?;
    let wall_ms = words.next()?.parse().ok()?;
    let action = match action_name {
        "accept" => ClockAction::Accept,
        "set-back" => ClockAction::SetBack,
        _ => return None,
    };
    let well_formed = !id.is_empty() && words.next().is_none();
    well_formed.then(|| RecoverClockRequest {
        data_dir: data_dir.to_owned(),
        id: id.to_owned(),
        action,
        wall_ms,
    })
}

fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Starts handling clock requests. Waits for a pending request, but only for a few seconds, because
/// reaching a quorum can take a long time.
///
/// Call this before serving clients, or the pending request would also revoke their new sessions.
pub(crate) async fn start(
    runtime: &DedicatedRuntime,
    cluster: Cluster,
    ring: Arc<SecretRing>,
    data_dir: PathBuf,
) {
    let mut handler = ClockRequestHandler {
        startup_request: RecoverClockRequest::find(&data_dir).ok().flatten(),
        cluster,
        ring,
        data_dir,
        last_attempt: None,
        blocked_request: None,
    };
    handler.handle_startup_request().await;
    runtime.spawn(handler.watch());
}

struct ClockRequestHandler {
    cluster: Cluster,
    ring: Arc<SecretRing>,
    data_dir: PathBuf,
    /// The last request that may already have taken effect, and its command ID.
    last_attempt: Option<(RecoverClockRequest, CommandId)>,
    /// The request that was made while the node was stopped.
    startup_request: Option<RecoverClockRequest>,
    /// The request being retried, and its deadline.
    blocked_request: Option<(RecoverClockRequest, Deadline)>,
}

impl ClockRequestHandler {
    async fn handle_startup_request(&mut self) {
        let deadline = Deadline::after(Duration::from_millis(STARTUP_DELAY_MAX_MS));
        while matches!(RecoverClockRequest::find(&self.data_dir), Ok(Some(_)))
            && !deadline.has_passed()
        {
            wait::sleep(Duration::from_millis(STARTUP_POLL_INTERVAL_MS)).await;
            // If the error persists, `watch` logs it.
            let _ = self.process_request().await;
        }
    }

    async fn watch(mut self) {
        let mut last_logged = String::new();
        loop {
            wait::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
            if let Err(reason) = self.process_request().await
                && reason != last_logged
            {
                tracing::warn!(
                    reason = %reason,
                    "the `curfew recover clock` request has not completed yet; the node will retry"
                );
                last_logged = reason;
            }
        }
    }

    async fn process_request(&mut self) -> Result<(), String> {
        let pending = RecoverClockRequest::find(&self.data_dir)
            .map_err(|error| format!("the request cannot be read: {error}"))?;
        let Some(request) = pending else {
            return Ok(());
        };
        let has_state = self.cluster.view().read().cluster().is_some();
        let result = match self.check(&request) {
            _ if !has_state => Err(ClockRecoveryError::Transient(
                "this node does not have the state of its cluster yet".to_owned(),
            )),
            Err(reason) => Err(ClockRecoveryError::Permanent(reason)),
            Ok(()) => match request.action {
                ClockAction::Accept => self.accept(&request).await,
                ClockAction::SetBack => self.set_back(&request).await,
            },
        };
        let response = match result {
            Ok(message) => Ok(message),
            Err(ClockRecoveryError::Permanent(reason)) => Err(reason),
            Err(ClockRecoveryError::Transient(reason)) if self.can_retry(&request) => {
                return Err(reason);
            }
            Err(ClockRecoveryError::Transient(reason)) => Err(format!(
                "{reason}. The node will not retry, but a change that it has already proposed can still take effect. Check that a majority of the members are running and have the correct time, then repeat the command"
            )),
        };
        if let Err(reason) = &response {
            tracing::warn!(
                reason = %reason,
                "the node rejected the `curfew recover clock` request"
            );
        }
        request
            .respond(&response)
            .map_err(|error| format!("the response cannot be written: {error}"))
    }

    fn can_retry(&mut self, request: &RecoverClockRequest) -> bool {
        self.blocked_request
            .take_if(|(previous, _)| previous != request);
        let new_entry = || (request.clone(), Deadline::after(RETRY_TIMEOUT));
        let (_, deadline) = self.blocked_request.get_or_insert_with(new_entry);
        !deadline.has_passed() || self.startup_request.as_ref() == Some(request)
    }

    /// Checks that the request is recent and that the local wall clock is plausible.
    fn check(&self, request: &RecoverClockRequest) -> Result<(), String> {
        let wall_ms = self.cluster.clock().wall_ms();
        let requested_at = Timestamp(request.wall_ms);
        let wall = Timestamp(wall_ms);
        if wall_ms.saturating_add(STEP_MS) < request.wall_ms
            || wall_ms.saturating_sub(request.wall_ms) > REQUEST_TTL_MS
        {
            return Err(format!(
                "the request was made when the clock showed {requested_at}, but now it shows {wall}: run the command again"
            ));
        }
        if wall_ms < WALL_FLOOR_MS {
            return Err(format!(
                "this machine's clock shows {wall}, which is before this release was built: correct the clock first"
            ));
        }
        Ok(())
    }

    async fn accept(
        &mut self,
        request: &RecoverClockRequest,
    ) -> Result<String, ClockRecoveryError> {
        let is_retry = self
            .last_attempt
            .as_ref()
            .is_some_and(|(previous, _)| previous == request);
        let offset_ms = match self.cluster.accept_clock().await {
            Ok(None) if !is_retry => {
                return Err(ClockRecoveryError::Permanent(
                    "there is nothing to accept: this node already follows its wall clock"
                        .to_owned(),
                ));
            }
            Ok(offset_ms) => offset_ms,
            Err(error) => {
                self.last_attempt = Some((request.clone(), random::command_id()));
                return Err(error);
            }
        };
        let wall = Timestamp(self.cluster.clock().wall_ms());
        tracing::warn!(
            by = "operator",
            away_ms = offset_ms,
            %wall,
            "audit: the wall clock of this node was accepted"
        );
        Ok(format!(
            "this node follows its wall clock, which shows {wall}, and cluster time has reached it"
        ))
    }

    async fn set_back(
        &mut self,
        request: &RecoverClockRequest,
    ) -> Result<String, ClockRecoveryError> {
        let id = self
            .last_attempt
            .as_ref()
            .filter(|(previous, _)| previous == request)
            .map(|(_, id)| *id);
        let to = Timestamp(self.cluster.clock().wall_ms());
        let (last_at, policy) = {
            let state = self.cluster.view().read();
            (state.last_applied_at(), state.policy().clone())
        };
        if last_at.ms_since(to) <= STEP_MS {
            return match id {
                Some(_) => Ok(success_message(to)),
                None => Err(nothing_to_repair(last_at, to)),
            };
        }
        self.cluster.check_clock_agreement()?;
        let id = id.unwrap_or_else(random::command_id);
        self.last_attempt = Some((request.clone(), id));
        let keyring = {
            let ring = self.ring.clone();
            let nonces = [random::bytes(), random::bytes()];
            match tokio::task::spawn_blocking(move || {
                tokens::initial_keyring(&ring, to, &policy, nonces)
            })
            .await
            {
                Ok(keyring) => keyring,
                Err(error) => {
                    return Err(ClockRecoveryError::Transient(format!(
                        "new signing keys could not be generated: {error}"
                    )));
                }
            }
        };
        // Read the clock again: generating the keys took a while.
        let to = Timestamp(self.cluster.clock().wall_ms());
        match self
            .cluster
            .propose(id, Command::RecoverClock(RecoverClock { to, keyring }))
            .await
        {
            Ok(response) => match response.outcome {
                Outcome::Rejected(Rejection::ClockNotAhead(at)) => Err(nothing_to_repair(at, to)),
                Outcome::Rejected(rejection) => Err(ClockRecoveryError::Permanent(format!(
                    "the cluster rejected the command: {rejection:?}"
                ))),
                _ => {
                    tracing::warn!(
                        by = "operator",
                        from = %last_at,
                        %to,
                        index = response.index,
                        "audit: cluster time was set back"
                    );
                    Ok(success_message(to))
                }
            },
            Err(error) => Err(ClockRecoveryError::Transient(error.to_string())),
        }
    }
}

fn nothing_to_repair(last_at: Timestamp, wall: Timestamp) -> ClockRecoveryError {
    let ahead = format!(
        "the cluster's last log entry ({last_at}) is not more than {} s ahead of this clock ({wall})",
        STEP_MS / 1000
    );
    ClockRecoveryError::Permanent(format!(
        "there is nothing to repair: {ahead}. To move cluster time forward to this clock, add --accept"
    ))
}

fn success_message(to: Timestamp) -> String {
    format!(
        "cluster time was set back to {to}; every session has ended, and every earlier signing key is withdrawn"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_matched_to_its_request() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(RecoverClockRequest::find(dir.path()).unwrap(), None);
        let earlier = RecoverClockRequest::submit(dir.path(), ClockAction::SetBack, 7).unwrap();
        let request =
            RecoverClockRequest::submit(dir.path(), ClockAction::Accept, 1_767_261_600_000)
                .unwrap();
        let found = RecoverClockRequest::find(dir.path()).unwrap().unwrap();
        assert_eq!(found, request);
        assert_eq!(request.take_response().unwrap(), None);
        found.respond(&Ok("it is followed".to_owned())).unwrap();
        assert_eq!(RecoverClockRequest::find(dir.path()).unwrap(), None);
        assert_eq!(
            earlier.take_response().unwrap(),
            None,
            "the response belongs to another request"
        );
        assert_eq!(
            request.take_response().unwrap(),
            Some(Ok("it is followed".to_owned()))
        );
        assert_eq!(request.take_response().unwrap(), None);
        earlier
            .clone()
            .respond(&Err("it is right".to_owned()))
            .unwrap();
        assert_eq!(
            earlier.take_response().unwrap(),
            Some(Err("it is right".to_owned()))
        );
    }

    #[test]
    fn malformed_or_world_writable_request_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(RECOVER_CLOCK_FILE);
        for malformed in [
            "",
            "accept",
            "x accept",
            "x accept soon",
            "x forget 7",
            "x accept 7 8",
            " accept 7",
        ] {
            replace_secret_file(&file, &Secret::new(malformed.to_owned())).unwrap();
            assert_eq!(
                RecoverClockRequest::find(dir.path()).unwrap_err().kind(),
                io::ErrorKind::InvalidData,
                "{malformed:?}"
            );
        }
        std::fs::remove_file(&file).unwrap();
        std::fs::write(&file, "x accept 7").unwrap();
        std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o666))
            .unwrap();
        assert_eq!(
            RecoverClockRequest::find(dir.path()).unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }
}
