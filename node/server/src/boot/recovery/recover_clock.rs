//! Sets cluster time back, or accepts a wall clock, when an operator asks for it (G5).
//!
//! `curfew recover clock` writes a request file to the data directory, and the node running there
//! processes it and writes a response file. Only a user with write access to the data directory can
//! do this. The files contain no secrets but have the same permissions as secret files, and a file
//! that other users could have written is rejected.

use crate::boot::runtimes::OwnRuntime;
use crate::config::{Secret, keep_secret_again, read_request};
use curfew_consensus::raft::{Cluster, RecoveryBlocked};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens;
use curfew_model::command::{Command, Outcome, RecoverClock, Refusal};
use curfew_model::domain::{CommandId, Timestamp};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_platform::clock::{STEP_MS, WALL_FLOOR_MS};
use curfew_platform::random;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const LOG_TARGET: &str = "curfew_node::boot::recover_clock";

/// The name of the request file in the data directory.
pub const RECOVER_CLOCK_FILE: &str = "recover-clock";
const ANSWER_FILE: &str = "recover-clock.answer";
const CHECK_INTERVAL_MS: u64 = 250;
/// How long a pending request can delay startup.
const PUT_OFF_MS: u64 = 3_000;
const PUT_OFF_CHECK_INTERVAL_MS: u64 = 20;
/// Requests expire so that a later restart doesn't execute a forgotten one.
const REQUEST_LIFE_MS: u64 = 3_600_000;
/// How long a running node retries a new request. An operator who interrupted the command wouldn't
/// expect all sessions to be revoked later.
const TRY_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockRequest {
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
    pub wanted: ClockRequest,
    /// The wall clock time when the request was written, in Unix milliseconds.
    pub wall_ms: u64,
}

impl RecoverClockRequest {
    /// Durably writes a request, replacing any earlier one.
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub fn leave(data_dir: &Path, wanted: ClockRequest, wall_ms: u64) -> io::Result<Self> {
        let request = Self {
            data_dir: data_dir.to_owned(),
            id: random::nonce(),
            wanted,
            wall_ms,
        };
        let word = match wanted {
            ClockRequest::Accept => "accept",
            ClockRequest::SetBack => "set-back",
        };
        let text = Secret::new(format!("{} {word} {wall_ms}", request.id));
        keep_secret_again(&data_dir.join(RECOVER_CLOCK_FILE), &text)?;
        Ok(request)
    }

    /// Reads the request, if there is one.
    ///
    /// # Errors
    /// Fails if the file is malformed or other users could have written it.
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
    pub fn answer(self, answer: &Result<String, String>) -> io::Result<()> {
        let (word, sentence) = match answer {
            Ok(done) => ("done", done),
            Err(why) => ("refused", why),
        };
        keep_secret_again(
            &self.data_dir.join(ANSWER_FILE),
            &Secret::new(format!("{} {word} {sentence}", self.id)),
        )?;
        self.withdraw()
    }

    /// Removes the request, so that the node does not try it again.
    ///
    /// # Errors
    /// The file cannot be removed. It is not an error if it is already gone.
    pub fn withdraw(&self) -> io::Result<()> {
        remove(&self.data_dir.join(RECOVER_CLOCK_FILE))
    }

    /// Returns and removes the response to this request, or `None` if there is no response yet.
    ///
    /// # Errors
    /// The file cannot be read or removed.
    pub fn take_answer(&self) -> io::Result<Option<Result<String, String>>> {
        let path = self.data_dir.join(ANSWER_FILE);
        let Some(text) = read_request(&path)? else {
            return Ok(None);
        };
        let mut words = text.splitn(3, ' ');
        // The file may still contain the response to an earlier request.
        let (Some(id), Some(word), Some(sentence)) = (words.next(), words.next(), words.next())
        else {
            return Ok(None);
        };
        if id != self.id {
            return Ok(None);
        }
        remove(&path)?;
        Ok(Some(if word == "done" {
            Ok(sentence.to_owned())
        } else {
            Err(sentence.to_owned())
        }))
    }
}

fn parse(data_dir: &Path, text: &str) -> Option<RecoverClockRequest> {
    let mut words = text.split(' ');
    let (id, word, wall_ms) = (words.next()?, words.next()?, words.next()?.parse().ok()?);
    let wanted = match word {
        "accept" => ClockRequest::Accept,
        "set-back" => ClockRequest::SetBack,
        _ => return None,
    };
    let well_formed = !id.is_empty() && words.next().is_none();
    well_formed.then(|| RecoverClockRequest {
        data_dir: data_dir.to_owned(),
        id: id.to_owned(),
        wanted,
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
    runtime: &OwnRuntime,
    cluster: Cluster,
    ring: Arc<SecretRing>,
    data_dir: PathBuf,
) {
    let mut requests = ClockRequests {
        at_start: RecoverClockRequest::find(&data_dir).ok().flatten(),
        cluster,
        ring,
        data_dir,
        tried: None,
        blocked: None,
    };
    requests.handle_earlier().await;
    runtime.spawn(requests.watch());
}

struct ClockRequests {
    cluster: Cluster,
    ring: Arc<SecretRing>,
    data_dir: PathBuf,
    /// The last request that may already have taken effect, and its command ID.
    tried: Option<(RecoverClockRequest, CommandId)>,
    /// The request that was made while the node was stopped.
    at_start: Option<RecoverClockRequest>,
    /// The request being retried, and its deadline.
    blocked: Option<(RecoverClockRequest, Deadline)>,
}

impl ClockRequests {
    async fn handle_earlier(&mut self) {
        let deadline = Deadline::after(Duration::from_millis(PUT_OFF_MS));
        while matches!(RecoverClockRequest::find(&self.data_dir), Ok(Some(_)))
            && !deadline.has_passed()
        {
            wait::sleep(Duration::from_millis(PUT_OFF_CHECK_INTERVAL_MS)).await;
            // If the error persists, `watch` logs it.
            let _ = self.take_up().await;
        }
    }

    async fn watch(mut self) {
        let mut said = String::new();
        loop {
            wait::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
            if let Err(why) = self.take_up().await
                && why != said
            {
                tracing::warn!(
                    target: LOG_TARGET,
                    reason = %why,
                    "the `curfew recover clock` request has not completed yet; the node will retry"
                );
                said = why;
            }
        }
    }

    async fn take_up(&mut self) -> Result<(), String> {
        let found = RecoverClockRequest::find(&self.data_dir)
            .map_err(|error| format!("the request cannot be read: {error}"))?;
        let Some(request) = found else { return Ok(()) };
        let has_state = self.cluster.view().read().cluster().is_some();
        let ended = match self.check(&request) {
            _ if !has_state => Err(RecoveryBlocked::Passing(
                "this node does not have the state of its cluster yet".to_owned(),
            )),
            Err(why) => Err(RecoveryBlocked::Lasting(why)),
            Ok(()) => match request.wanted {
                ClockRequest::Accept => self.accept(&request).await,
                ClockRequest::SetBack => self.set_back(&request).await,
            },
        };
        let answer = match ended {
            Ok(done) => Ok(done),
            Err(RecoveryBlocked::Lasting(why)) => Err(why),
            Err(RecoveryBlocked::Passing(why)) if self.may_try_again(&request) => return Err(why),
            Err(RecoveryBlocked::Passing(why)) => Err(format!(
                "{why}. The node will not retry, but a change that it has already proposed can still take effect. Check that a majority of the members are running and have the correct time, then repeat the command"
            )),
        };
        if let Err(why) = &answer {
            tracing::warn!(
                target: LOG_TARGET,
                reason = %why,
                "the node rejected the `curfew recover clock` request"
            );
        }
        request
            .answer(&answer)
            .map_err(|error| format!("the response cannot be written: {error}"))
    }

    fn may_try_again(&mut self, request: &RecoverClockRequest) -> bool {
        self.blocked.take_if(|(earlier, _)| earlier != request);
        let first_time = || (request.clone(), Deadline::after(TRY_MAX));
        let (_, deadline) = self.blocked.get_or_insert_with(first_time);
        !deadline.has_passed() || self.at_start.as_ref() == Some(request)
    }

    /// Checks that the request is recent and that the local wall clock is plausible.
    fn check(&self, request: &RecoverClockRequest) -> Result<(), String> {
        let wall_ms = self.cluster.clock().wall_ms();
        let (left, wall) = (Timestamp(request.wall_ms), Timestamp(wall_ms));
        if wall_ms.saturating_add(STEP_MS) < request.wall_ms
            || wall_ms.saturating_sub(request.wall_ms) > REQUEST_LIFE_MS
        {
            return Err(format!(
                "the request was made when the clock showed {left}, but now it shows {wall}: run the command again"
            ));
        }
        if wall_ms < WALL_FLOOR_MS {
            return Err(format!(
                "this machine's clock shows {wall}, which is before this release was built: correct the clock first"
            ));
        }
        Ok(())
    }

    async fn accept(&mut self, request: &RecoverClockRequest) -> Result<String, RecoveryBlocked> {
        let again = self
            .tried
            .as_ref()
            .is_some_and(|(wanted, _)| wanted == request);
        let away_ms = match self.cluster.accept_clock().await {
            Ok(None) if !again => {
                return Err(RecoveryBlocked::Lasting(
                    "there is nothing to accept: this node already follows its wall clock"
                        .to_owned(),
                ));
            }
            Ok(away_ms) => away_ms,
            Err(hindrance) => {
                self.tried = Some((request.clone(), random::command_id()));
                return Err(hindrance);
            }
        };
        let wall = Timestamp(self.cluster.clock().wall_ms());
        tracing::warn!(
            target: LOG_TARGET,
            by = "operator",
            away_ms,
            %wall,
            "audit: the wall clock of this node was accepted"
        );
        Ok(format!(
            "this node follows its wall clock, which shows {wall}, and cluster time has reached it"
        ))
    }

    async fn set_back(&mut self, request: &RecoverClockRequest) -> Result<String, RecoveryBlocked> {
        let id = self
            .tried
            .as_ref()
            .filter(|(wanted, _)| wanted == request)
            .map(|(_, id)| *id);
        let to = Timestamp(self.cluster.clock().wall_ms());
        let (last_at, policy) = {
            let state = self.cluster.view().read();
            (state.last_at(), state.policy().clone())
        };
        if last_at.ms_since(to) <= STEP_MS {
            return match id {
                Some(_) => Ok(done_at(to)),
                None => Err(nothing_to_repair(last_at, to)),
            };
        }
        self.cluster.members_agree_with_this_wall()?;
        let id = id.unwrap_or_else(random::command_id);
        self.tried = Some((request.clone(), id));
        let keyring = {
            let ring = self.ring.clone();
            let nonces = [random::bytes(), random::bytes()];
            match tokio::task::spawn_blocking(move || {
                tokens::first_keyring(&ring, to, &policy, nonces)
            })
            .await
            {
                Ok(keyring) => keyring,
                Err(error) => {
                    return Err(RecoveryBlocked::Passing(format!(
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
            Ok(done) => match done.outcome {
                Outcome::Refused(Refusal::ClockIsSound(at)) => Err(nothing_to_repair(at, to)),
                Outcome::Refused(refusal) => Err(RecoveryBlocked::Lasting(format!(
                    "the cluster rejected the command: {refusal:?}"
                ))),
                _ => {
                    tracing::warn!(
                        target: LOG_TARGET,
                        by = "operator",
                        from = %last_at,
                        %to,
                        index = done.index,
                        "audit: cluster time was set back"
                    );
                    Ok(done_at(to))
                }
            },
            Err(error) => Err(RecoveryBlocked::Passing(error.to_string())),
        }
    }
}

fn nothing_to_repair(last_at: Timestamp, wall: Timestamp) -> RecoveryBlocked {
    let ahead = format!(
        "the cluster's last log entry ({last_at}) is not more than {} s ahead of this clock ({wall})",
        STEP_MS / 1000
    );
    RecoveryBlocked::Lasting(format!(
        "there is nothing to repair: {ahead}. To move cluster time forward to this clock, add --accept"
    ))
}

fn done_at(to: Timestamp) -> String {
    format!(
        "cluster time was set back to {to}; every session has ended, and every earlier signing key is withdrawn"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_reaches_the_request_that_it_belongs_to() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(RecoverClockRequest::find(dir.path()).unwrap(), None);
        let earlier = RecoverClockRequest::leave(dir.path(), ClockRequest::SetBack, 7).unwrap();
        let left = RecoverClockRequest::leave(dir.path(), ClockRequest::Accept, 1_767_261_600_000)
            .unwrap();
        let found = RecoverClockRequest::find(dir.path()).unwrap().unwrap();
        assert_eq!(found, left);
        assert_eq!(left.take_answer().unwrap(), None);
        found.answer(&Ok("it is followed".to_owned())).unwrap();
        assert_eq!(RecoverClockRequest::find(dir.path()).unwrap(), None);
        assert_eq!(
            earlier.take_answer().unwrap(),
            None,
            "the answer is to another request"
        );
        assert_eq!(
            left.take_answer().unwrap(),
            Some(Ok("it is followed".to_owned()))
        );
        assert_eq!(left.take_answer().unwrap(), None);
        earlier
            .clone()
            .answer(&Err("it is right".to_owned()))
            .unwrap();
        assert_eq!(
            earlier.take_answer().unwrap(),
            Some(Err("it is right".to_owned()))
        );
    }

    #[test]
    fn malformed_or_writable_request_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(RECOVER_CLOCK_FILE);
        for wrong in [
            "",
            "accept",
            "x accept",
            "x accept soon",
            "x forget 7",
            "x accept 7 8",
            " accept 7",
        ] {
            keep_secret_again(&file, &Secret::new(wrong.to_owned())).unwrap();
            assert_eq!(
                RecoverClockRequest::find(dir.path()).unwrap_err().kind(),
                io::ErrorKind::InvalidData,
                "{wrong:?}"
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
