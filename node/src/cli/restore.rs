//! `curfew restore`: creates the data directory of a new cluster from a backup.

use super::Console;
use super::args::{RestoreArgs, ServeArgs};
use super::backup::ensure_no_secret_in_env;
use super::backup_source::{BackupSource, backup_files, open_for_cluster, print_warnings};
use super::error::CliError;
use super::files;
use super::terminal::prompt;
use super::terminal::render::escape_text;
use curfew_backup::archive::GapPolicy;
use curfew_backup::destination::{BackupFiles, Impact};
use curfew_backup::restore::{DiscardedRevocations, RestorePoint};
use curfew_server::boot::{
    RestorePurpose, RestoreSummary, RestoredCa, RetainedState, check_restore_target, restore,
};
use curfew_server::config::{
    CLUSTER_SECRET_FILE, CLUSTER_SECRET_VARIABLE, Config, NodeSecrets, SYSTEM_FILE,
};
use curfew_service::rewrap::EncryptedCount;
use curfew_store::check_vacant;
use std::fs;
use std::path::Path;

pub(super) fn run(console: &mut Console<'_>, args: &RestoreArgs) -> Result<(), CliError> {
    let serve = args.serve.for_local_node()?;
    let config = Config::load(&serve.flags())?;
    let data_dir = &config.node.data_dir;
    // Only root can read both the operator's secret file and the service's data directory.
    let owner = files::file_owner(data_dir)
        .ok()
        .filter(|owner| files::is_root() && owner.0 != 0);
    let Some(owner) = owner.filter(|_| check_vacant(data_dir).is_ok()) else {
        return run_as_owner(console, args, &serve, &config);
    };
    let set_owner = |owner| {
        let result = files::chown_recursive(data_dir, owner);
        result.map_err(|error| {
            CliError::Failed(format!(
                "the owner of {} cannot be set: {error}",
                data_dir.display()
            ))
        })
    };
    let result = set_owner((0, 0)).and_then(|()| run_as_owner(console, args, &serve, &config));
    set_owner(owner).and(result)
}

fn run_as_owner(
    console: &mut Console<'_>,
    args: &RestoreArgs,
    serve: &ServeArgs,
    config: &Config,
) -> Result<(), CliError> {
    // Check this before the user types a passphrase.
    check_restore_target(config)?;
    let secrets = load_secrets(config, args.secret_file.as_deref())?;
    let files = backup_files(config);
    let (mut point, source) = load_restore_point(console, args, &files, &secrets)?;
    let discarded = match args.until.zip(source.as_ref()) {
        Some((time, source)) => Some(point.rewind(
            &source.destination,
            &source.inventory,
            gap_policy(args),
            time,
        )?),
        None => None,
    };
    let old_cluster = point.position.cluster;
    let state_time = point.at;
    print_warnings(console, &point.warnings);
    if let Some(discarded) = discarded {
        check_discarded(console, args, &point, discarded)?;
    }
    let choose_retained_state = |console: &mut Console<'_>| {
        if ignores_revocations(args, &point) {
            Ok(RetainedState::Everything)
        } else if source.is_some() || args.revocations.is_some() {
            let accepts_gap = args.accept_resurrection && args.until.is_none();
            confirm(console, &point, args.yes || args.drill || accepts_gap)
        } else {
            Ok(RetainedState::Nothing)
        }
    };
    let (retained_state, fence) = match (args.replace, &source) {
        // The restored cluster would lack the later logouts of an old one that is still running.
        (false, Some(source)) if !args.drill && source.has_archive(old_cluster) => (
            source.confirm_while_stopped(
                console,
                old_cluster,
                Impact::Harmless,
                choose_retained_state,
            )?,
            None,
        ),
        (false, _) => (choose_retained_state(console)?, None),
        (true, Some(source)) => {
            let fence = (
                source.destination.archive(old_cluster),
                source.select_cluster(Some(old_cluster))?.latest.clone(),
            );
            (
                source.confirm_while_stopped(
                    console,
                    old_cluster,
                    Impact::Destructive,
                    choose_retained_state,
                )?,
                Some(fence),
            )
        }
        (true, None) => {
            let message = "--replace needs the backup destination: restore from the directory or bucket, or pass it to --revocations";
            return Err(CliError::Usage(message.to_owned()));
        }
    };
    let prepare = |data_dir: &Path| {
        if let (Some(file), None) = (&args.secret_file, &config.cluster.secret_file) {
            files::replace(
                &data_dir.join(CLUSTER_SECRET_FILE),
                &fs::read(file)?,
                0o600,
                None,
            )?;
        }
        serve.flags().to_saved().save_all(data_dir)
    };
    let purpose = match (args.drill, args.replace) {
        (true, _) => RestorePurpose::Drill,
        (false, true) => RestorePurpose::Replace,
        (false, false) => RestorePurpose::Copy,
    };
    let summary = restore(config, secrets, point, retained_state, purpose, &prepare)?;
    let data_dir = config.node.data_dir.display();
    let cluster = summary.cluster;
    console.print(&format!(
        "{data_dir} has the new cluster {cluster}, with the state as of {state_time}"
    ))?;
    let flags = serve.to_shell_args();
    print_summary(console, summary, retained_state, &flags);
    if args.drill {
        console.eprint(&format!(
            "the drill succeeded. This copy never fences cluster {old_cluster} or writes to its backups\n\
             to inspect the copy, run `curfew serve{flags}`; afterward, move {data_dir} aside and protect it like a backup"
        ));
        return Ok(());
    }
    if let Some((archive, latest)) = fence {
        archive.mark_replaced(cluster, &latest).map_err(|error| {
            CliError::Failed(format!(
                "the data was restored, but the old cluster is not fenced: {error}. To fence it, fix that problem, move {data_dir} aside, and restore again"
            ))
        })?;
        console.eprint(&format!(
            "the old cluster {old_cluster} is fenced: its nodes stop serving when they read {}",
            archive.fence_marker_path().display()
        ));
    } else {
        console.eprint(&format!(
            "the old cluster {old_cluster} is not fenced by this restore, because --replace was not specified. Make sure that its nodes cannot start again"
        ));
    }
    if !args.no_next_steps {
        console.eprint(&format!(
            "{}\nthen other machines can join: `curfew cluster invite`, or `curfew cluster admit ID` if they use cluster.peers and lack the root API key",
            start_instructions(&flags)
        ));
    }
    Ok(())
}

fn gap_policy(args: &RestoreArgs) -> GapPolicy {
    if args.accept_resurrection {
        GapPolicy::Accept
    } else {
        GapPolicy::Reject
    }
}

/// Returns whether the state is restored as it is, including its signing keys.
fn ignores_revocations(args: &RestoreArgs, point: &RestorePoint) -> bool {
    args.accept_resurrection && args.until.is_none() && !point.has_gap
}

/// Reports the revocations that `--until` would undo, and fails unless the operator accepts them.
fn check_discarded(
    console: &mut Console<'_>,
    args: &RestoreArgs,
    point: &RestorePoint,
    discarded: DiscardedRevocations,
) -> Result<(), CliError> {
    let DiscardedRevocations { sessions, api_keys } = discarded;
    console.eprint(&format!(
        "returning to the state as of {} discards all later changes\n\
         later revocations that are discarded: {} (sessions: {sessions}, API keys: {api_keys})",
        point.at,
        sessions + api_keys
    ));
    if sessions + api_keys > 0 && !args.accept_resurrection {
        let message = "those sessions and API keys would become valid again, so no changes were made. To continue, add --accept-resurrection";
        return Err(CliError::Rejected(message.to_owned()));
    }
    Ok(())
}

/// Loads the state and applies later revocations. Also returns the backup destination, if one was
/// specified.
fn load_restore_point<'a>(
    console: &mut Console<'_>,
    args: &RestoreArgs,
    files: &BackupFiles,
    secrets: &'a NodeSecrets,
) -> Result<(RestorePoint, Option<BackupSource<'a>>), CliError> {
    let (mut point, mut source) = if files.is_destination(&args.file) {
        let source = BackupSource::read(console, files, &args.file, secrets)?;
        let point = load_latest(console, args, &source, secrets)?;
        source.inventory.check_readable_after(point.at)?;
        (point, Some(source))
    } else {
        let backup = open_for_cluster(files, &args.file, args.cluster)?;
        if args.until.is_some() {
            let message = "--until needs the archive: specify the backup directory or bucket instead of a file";
            return Err(CliError::Usage(message.to_owned()));
        }
        (
            args.passphrase
                .decrypt(console, secrets, backup, &args.file)?,
            None,
        )
    };
    match &args.revocations {
        Some(path) if files.is_destination(path) => {
            source = Some(BackupSource::read(console, files, path, secrets)?)
        }
        Some(export) => {
            point.apply_export(export)?;
            return Ok((point, source));
        }
        None => {}
    }
    if let Some(source) = source
        .as_ref()
        .filter(|_| !ignores_revocations(args, &point))
    {
        point.apply_revocations(&source.destination, &source.inventory)?;
    }
    Ok((point, source))
}

fn load_latest(
    console: &mut Console<'_>,
    args: &RestoreArgs,
    source: &BackupSource<'_>,
    secrets: &NodeSecrets,
) -> Result<RestorePoint, CliError> {
    let cluster = source.select_cluster(args.cluster)?;
    let successor = match source.destination.archive(cluster.id).replaced_by() {
        Err(error) if error.is_io() => return Err(CliError::Failed(error.to_string())),
        result => result.ok().flatten(),
    };
    if args.cluster.is_none()
        && !args.drill
        && let Some(successor) = successor
    {
        return Err(CliError::Rejected(format!(
            "cluster {0} was already replaced by cluster {successor}, which has no backups here. Restore from that \
             cluster's destination. If it has none, pass --cluster {0}, which undoes all of its changes",
            cluster.id
        )));
    }
    // `--revocations` always applies to a full backup.
    if cluster.archived_at.is_some() && args.revocations.is_none() {
        let point = RestorePoint::from_archive(&source.destination, cluster, gap_policy(args))?;
        console.eprint(&format!(
            "verified the archive of cluster {}: it contains every write acknowledged before {}",
            cluster.id, point.at
        ));
        return Ok(point);
    }
    let newest = source.open_newest(console, cluster, &args.passphrase)?;
    let (backup, file) = newest.ok_or_else(|| source.no_backup_error(cluster))?;
    console.eprint(&escape_text(&format!(
        "the newest intact backup of cluster {} is {}, created at {}",
        cluster.id,
        file.display(),
        backup.header().at
    )));
    args.passphrase.decrypt(console, secrets, backup, &file)
}

/// Explains how the new cluster differs from the old one.
fn print_summary(
    console: &mut Console<'_>,
    summary: RestoreSummary,
    retained_state: RetainedState,
    flags: &str,
) {
    let sessions = summary.sessions.sessions;
    let anonymous = match summary.sessions.anonymous {
        0 => String::new(),
        count => format!(", {count} of them anonymous"),
    };
    console.eprint(&match retained_state {
        RetainedState::Nothing => format!(
            "all sessions were revoked ({sessions} were active{anonymous}), so users must log in again"
        ),
        RetainedState::Sessions(until) => format!("repeat any revocations that you made after {until}"),
        RetainedState::Everything | RetainedState::Applied(_) => format!(
            "all sessions stay active ({sessions}{anonymous}). Sessions, API keys, and signing keys that were revoked \
             after the backup are valid again: revoke them again"
        ),
    });
    report_suspended_keys(console, &summary.suspended_keys);
    warn_about_undecryptable_data(console, &summary.encrypted, &summary.ca);
    report_paused_webhooks(console, &summary.webhooks);
    report_non_session_values(console, summary.non_session_values);
    if let RestoredCa::Retained(name) = &summary.ca {
        console.eprint(&format!(
            "the CA is that of the backup, {name}; if you have replaced it since, replace it again"
        ));
    }
    console.eprint(&root_key_hint(summary.root_key, flags));
}

/// Loads the configured secrets, taking the cluster secret from `--secret-file` if given.
fn load_secrets(config: &Config, file: Option<&Path>) -> Result<NodeSecrets, CliError> {
    let Some(file) = file else {
        return Ok(config.secrets()?);
    };
    ensure_no_secret_in_env()?;
    let default_path = config.node.data_dir.join(CLUSTER_SECRET_FILE);
    let conflicting_path = match &config.cluster.secret_file {
        Some(configured_path) => (fs::read(configured_path).ok() != fs::read(file).ok())
            .then(|| configured_path.display().to_string()),
        None => (default_path.exists() && fs::read(&default_path).ok() != fs::read(file).ok())
            .then(|| default_path.display().to_string()),
    };
    if let Some(conflicting_path) = conflicting_path {
        return Err(CliError::Usage(format!(
            "the node reads its cluster secret from {conflicting_path}: put the secret there, and leave out --secret-file"
        )));
    }
    let mut config = config.clone();
    config.cluster.secret_file = Some(file.to_owned());
    Ok(config.secrets()?)
}

pub(super) fn warn_about_undecryptable_data(
    console: &mut Console<'_>,
    encrypted: &[EncryptedCount],
    ca: &RestoredCa,
) {
    if *ca == RestoredCa::Lost {
        console.eprint(
            "warning: the cluster secrets do not decrypt the CA, so the node makes a new one, and every client needs its file. \
             To keep the CA, restore a backup with the secret of the old cluster",
        );
    }
    for description in encrypted
        .iter()
        .filter_map(EncryptedCount::describe_unreadable)
    {
        console.eprint(&format!(
            "warning: {description}. The sessions work, but commands that need these values fail, such as SCAN and KEYS: \
             add that secret behind the first one, start the node, and run `curfew secret rewrap`"
        ));
    }
}

pub(super) fn report_suspended_keys(console: &mut Console<'_>, names: &[String]) {
    if !names.is_empty() {
        console.eprint(&format!(
            "these API keys are suspended, because they may have been revoked since: {}\n\
             after the start, resume the ones that weren't with `curfew api-keys resume NAME...`",
            escape_text(&names.join(", "))
        ));
    }
}

pub(super) fn report_paused_webhooks(console: &mut Console<'_>, webhooks: &[String]) {
    for name in webhooks {
        console.eprint(&format!(
            "the webhook {name} is paused; unless this is a copy for a test, run `curfew webhooks resume {name}` after the start"
        ));
    }
}

pub(super) fn report_non_session_values(console: &mut Console<'_>, retained_count: Option<u64>) {
    if let Some(count) = retained_count {
        console.eprint(&format!(
            "non-session values with a TTL were deleted, so that used one-time tokens cannot return; {count} without a TTL were kept"
        ));
    }
}

pub(super) fn root_key_hint(location: Option<String>, flags: &str) -> String {
    match location {
        Some(location) => format!("the root API key is in {location}"),
        None => format!(
            "the root API key is that of the old cluster; if you have lost it, run `curfew api-keys reset-root{flags}` after the start"
        ),
    }
}

/// Explains how to start the restored node. A secret passed in the environment isn't saved to the
/// data directory, so it must be passed again.
pub(super) fn start_instructions(flags: &str) -> String {
    let env_hint = if std::env::var_os(CLUSTER_SECRET_VARIABLE).is_some() {
        format!(", with the same {CLUSTER_SECRET_VARIABLE}")
    } else {
        String::new()
    };
    if flags.starts_with(&format!(" --config {SYSTEM_FILE}")) {
        return format!(
            "next{env_hint}: start the service (`sudo systemctl start curfew`), or\n  curfew serve{flags}"
        );
    }
    if files::sudo_user().is_some() {
        return format!(
            "next{env_hint}: `sudo curfew service install --backup DESTINATION` in this directory, or\n  sudo curfew serve{flags}"
        );
    }
    format!("next{env_hint}:\n  curfew serve{flags}")
}

/// Shows what the restore would keep, and asks the operator to confirm.
fn confirm(
    console: &mut Console<'_>,
    point: &RestorePoint,
    is_confirmed: bool,
) -> Result<RetainedState, CliError> {
    if let Some(replay) = &point.replay_summary {
        console.eprint(&format!(
            "revocations are known until {}\nsessions that have ended since the backup, or may have: {}\n\
             API keys that were revoked or replaced since: {}",
            replay.until, replay.ended_sessions, replay.api_keys_revoked
        ));
        if replay.retained_anonymous_sessions > 0 {
            console.eprint(&format!(
                "anonymous sessions that stay: {}. If they are actually logins, a logout that only changed their value is undone",
                replay.retained_anonymous_sessions
            ));
        }
        if !replay.has_all_policies {
            console.eprint("all sessions are revoked, because a policy change that may have shortened them was not recorded");
        }
    }
    let (retained_state, risk) = if let Some(until) = point.revocations_until {
        console.eprint(&format!(
            "sessions that stay active: {}",
            point.active_sessions()
        ));
        (
            RetainedState::Sessions(until),
            format!("Anything revoked after {until} may become valid again."),
        )
    } else {
        console.eprint("warning: the destination has no archive of that cluster. If it is a copy, also copy its subdirectories");
        (
            RetainedState::Nothing,
            "Every session will be revoked, and every API key will be suspended.".to_owned(),
        )
    };
    if !is_confirmed {
        prompt::confirm(console, &risk)?;
    }
    Ok(retained_state)
}
