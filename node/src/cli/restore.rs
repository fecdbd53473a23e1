//! `curfew restore`: creates the data directory of a new cluster from a backup.

use super::Console;
use super::args::{RestoreArgs, ServeArgs};
use super::backup::refuse_secret_in_variable;
use super::backup_source::{BackupSource, open_of_cluster, warn};
use super::error::CliError;
use super::files;
use super::terminal::ask;
use super::terminal::show::clean;
use curfew_archive::Gaps;
use curfew_server::boot::{
    BackupFiles, KeptState, RestorePoint, Restored, RestoredCa, can_restore, restore,
};
use curfew_server::config::{
    CLUSTER_SECRET_FILE, CLUSTER_SECRET_VARIABLE, Config, NodeSecrets, SYSTEM_FILE,
};
use curfew_service::rewrap::EncryptedCount;
use curfew_store::check_vacant;
use std::fs;
use std::path::Path;

pub(super) fn run(console: &mut Console<'_>, args: &RestoreArgs) -> Result<(), CliError> {
    let serve = args.serve.of_local_node()?;
    let config = Config::load(&serve.flags())?;
    let data_dir = &config.node.data_dir;
    // Only root can read both the operator's secret file and the service's data directory.
    let owner = files::owner_of(data_dir)
        .ok()
        .filter(|it| files::is_root() && it.0 != 0);
    let Some(owner) = owner.filter(|_| check_vacant(data_dir).is_ok()) else {
        return run_as_owner(console, args, &serve, &config);
    };
    let give = |owner| {
        let given = files::give(data_dir, owner);
        given.map_err(|error| {
            CliError::Failed(format!(
                "the owner of {} cannot be set: {error}",
                data_dir.display()
            ))
        })
    };
    let done = give((0, 0)).and_then(|()| run_as_owner(console, args, &serve, &config));
    give(owner).and(done)
}

fn run_as_owner(
    console: &mut Console<'_>,
    args: &RestoreArgs,
    serve: &ServeArgs,
    config: &Config,
) -> Result<(), CliError> {
    // Check this before the user types a passphrase.
    can_restore(config)?;
    let found = secrets(config, args.secret_file.as_deref())?;
    let files = BackupFiles::new(config.backup.s3());
    let (point, source) = load(console, args, &files, &found)?;
    let (old, at) = (point.position.cluster, point.at);
    warn(console, &point.warnings);
    let decide = |console: &mut Console<'_>| {
        if args.accept_resurrection {
            Ok(KeptState::Everything)
        } else if source.is_some() || args.revocations.is_some() {
            confirm(console, &point, args.yes || args.drill)
        } else {
            Ok(KeptState::Nothing)
        }
    };
    let (kept, fence) = match (args.replace, &source) {
        (false, _) => (decide(console)?, None),
        (true, Some(source)) => {
            let fence = (
                source.destination.archive(old),
                source.choose(Some(old))?.latest.clone(),
            );
            (
                source.confirm_while_stopped(console, old, decide)?,
                Some(fence),
            )
        }
        (true, None) => {
            let why = "--replace needs the backup destination: restore from the directory or bucket, or pass it to --revocations";
            return Err(CliError::Usage(why.to_owned()));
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
        serve.flags().kept().keep_all(data_dir)
    };
    let restored = restore(config, found, point, kept, args.drill, &prepare)?;
    let (data_dir, cluster) = (config.node.data_dir.display(), restored.cluster);
    console.print(&format!(
        "{data_dir} has the new cluster {cluster}, with the state as of {at}"
    ))?;
    let flags = serve.typed();
    describe(console, restored, kept, &flags);
    if args.drill {
        console.note(&format!(
            "the drill succeeded. This copy never fences cluster {old} or writes to its backups\n\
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
        console.note(&format!(
            "the old cluster {old} is fenced: its nodes stop serving when they read {}",
            archive.marker_path().display()
        ));
    } else {
        console.note(&format!(
            "the old cluster {old} is not fenced by this restore, because --replace was not specified. Make sure that its nodes cannot start again"
        ));
    }
    console.note(&format!(
        "{}\nthen other machines can join: `curfew cluster invite`, or `curfew cluster admit ID` if they use cluster.peers",
        next_start(&flags)
    ));
    Ok(())
}

/// Loads the state and applies later revocations. Also returns the backup destination, if one was
/// specified.
fn load<'a>(
    console: &mut Console<'_>,
    args: &RestoreArgs,
    files: &BackupFiles,
    secrets: &'a NodeSecrets,
) -> Result<(RestorePoint, Option<BackupSource<'a>>), CliError> {
    let (mut point, mut source) = if files.is_destination(&args.file) {
        let source = BackupSource::read(console, files, &args.file, secrets)?;
        (load_latest(console, args, &source, secrets)?, Some(source))
    } else {
        let backup = open_of_cluster(files, &args.file, args.cluster)?;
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
    if let Some(source) = source.as_ref().filter(|_| !args.accept_resurrection) {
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
    let cluster = source.choose(args.cluster)?;
    if args.cluster.is_none()
        && !args.drill
        && let Ok(Some(successor)) = source.destination.archive(cluster.id).replaced_by()
    {
        return Err(CliError::Refused(format!(
            "cluster {0} was already replaced by cluster {successor}, which has no backups here. Restore from that \
             cluster's destination. If it has none, pass --cluster {0}, which undoes all of its changes",
            cluster.id
        )));
    }
    // `--revocations` always applies to a full backup.
    if cluster.archived_at.is_some() && args.revocations.is_none() {
        let gaps = if args.accept_resurrection {
            Gaps::Accept
        } else {
            Gaps::Refuse
        };
        let point = RestorePoint::from_archive(&source.destination, cluster, gaps)?;
        console.note(&format!(
            "verified the archive of cluster {}: it contains every write acknowledged before {}",
            cluster.id, point.at
        ));
        return Ok(point);
    }
    let newest = source.open_newest(console, cluster, &args.passphrase)?;
    let (backup, file) = newest.ok_or_else(|| source.no_backup(cluster))?;
    console.note(&clean(&format!(
        "the newest intact backup of cluster {} is {}, created at {}",
        cluster.id,
        file.display(),
        backup.header().at
    )));
    args.passphrase.decrypt(console, secrets, backup, &file)
}

/// Explains how the new cluster differs from the old one.
fn describe(console: &mut Console<'_>, restored: Restored, kept: KeptState, flags: &str) {
    let sessions = restored.sessions.sessions;
    let anonymous = match restored.sessions.visitors {
        0 => String::new(),
        count => format!(", {count} of them anonymous"),
    };
    console.note(&match kept {
        KeptState::Nothing => format!(
            "all sessions were revoked ({sessions} were active{anonymous}), so users must log in again. API keys that \
             were revoked after the backup are valid again: revoke them again"
        ),
        KeptState::Sessions(until) => format!("repeat any revocations that you made after {until}"),
        KeptState::Everything | KeptState::Applied(_) => format!(
            "all sessions stay active ({sessions}{anonymous}). Sessions, API keys, and signing keys that were revoked \
             after the backup are valid again: revoke them again"
        ),
    });
    warn_of_unreadable(console, &restored.encrypted, &restored.ca);
    tell_of_paused(console, &restored.webhooks);
    tell_of_plain(console, restored.plain_values);
    if let RestoredCa::Kept(name) = &restored.ca {
        console.note(&format!(
            "the CA is that of the backup, {name}; if you have replaced it since, replace it again"
        ));
    }
    console.note(&root_key_is(restored.root_key, flags));
}

/// Loads the configured secrets, taking the cluster secret from `--secret-file` if given.
fn secrets(config: &Config, file: Option<&Path>) -> Result<NodeSecrets, CliError> {
    let Some(file) = file else {
        return Ok(config.secrets()?);
    };
    refuse_secret_in_variable()?;
    let own = config.node.data_dir.join(CLUSTER_SECRET_FILE);
    let other = match &config.cluster.secret_file {
        Some(named) => {
            (fs::read(named).ok() != fs::read(file).ok()).then(|| named.display().to_string())
        }
        None => (own.exists() && fs::read(&own).ok() != fs::read(file).ok())
            .then(|| own.display().to_string()),
    };
    if let Some(other) = other {
        return Err(CliError::Usage(format!(
            "the node reads its cluster secret from {other}: put the secret there, and leave out --secret-file"
        )));
    }
    let mut config = config.clone();
    config.cluster.secret_file = Some(file.to_owned());
    Ok(config.secrets()?)
}

pub(super) fn warn_of_unreadable(
    console: &mut Console<'_>,
    encrypted: &[EncryptedCount],
    ca: &RestoredCa,
) {
    if *ca == RestoredCa::Lost {
        console.note(
            "warning: the cluster secrets do not decrypt the CA, so the node makes a new one, and every client needs its file. \
             To keep the CA, restore a backup with the secret of the old cluster",
        );
    }
    for what in encrypted.iter().filter_map(EncryptedCount::unreadable_text) {
        console.note(&format!(
            "warning: {what}. The sessions work, but commands that need these values fail, such as SCAN and KEYS: \
             add that secret behind the first one, start the node, and run `curfew secret rewrap`"
        ));
    }
}

pub(super) fn tell_of_paused(console: &mut Console<'_>, webhooks: &[String]) {
    for name in webhooks {
        console.note(&format!(
            "the webhook {name} is paused; unless this is a copy for a test, run `curfew webhooks resume {name}` after the start"
        ));
    }
}

pub(super) fn tell_of_plain(console: &mut Console<'_>, kept: Option<u64>) {
    if let Some(kept) = kept {
        console.note(&format!(
            "non-session values with a TTL were deleted, so that used one-time tokens cannot return; {kept} without a TTL were kept"
        ));
    }
}

pub(super) fn root_key_is(place: Option<String>, flags: &str) -> String {
    match place {
        Some(place) => format!("the root API key is in {place}"),
        None => format!(
            "the root API key is that of the old cluster; if you have lost it, run `curfew api-keys reset-root{flags}` after the start"
        ),
    }
}

/// Explains how to start the restored node. A secret passed in the environment isn't saved to the
/// data directory, so it must be passed again.
pub(super) fn next_start(flags: &str) -> String {
    let variable = if std::env::var_os(CLUSTER_SECRET_VARIABLE).is_some() {
        format!(", with the same {CLUSTER_SECRET_VARIABLE}")
    } else {
        String::new()
    };
    if flags.starts_with(&format!(" --config {SYSTEM_FILE}")) {
        return format!(
            "next{variable}: start the service (`sudo systemctl start curfew`), or\n  curfew serve{flags}"
        );
    }
    if files::caller_of_sudo().is_some() {
        return format!(
            "next{variable}: `sudo curfew service install --backup DESTINATION` in this directory, or\n  sudo curfew serve{flags}"
        );
    }
    format!("next{variable}:\n  curfew serve{flags}")
}

/// Shows what the restore would keep, and asks the operator to confirm.
fn confirm(
    console: &mut Console<'_>,
    point: &RestorePoint,
    is_confirmed: bool,
) -> Result<KeptState, CliError> {
    if let Some(later) = &point.later {
        console.note(&format!(
            "revocations are known until {}\nsessions that have ended since the backup, or may have: {}\n\
             API keys that were revoked or replaced since: {}",
            later.until, later.ended, later.api_keys_revoked
        ));
        if later.kept_visitors > 0 {
            console.note(&format!(
                "anonymous sessions that stay: {}. If they are actually logins, a logout that only changed their value is undone",
                later.kept_visitors
            ));
        }
        if !later.has_all_policies {
            console.note("all sessions are revoked, because a policy change that may have shortened them was not recorded");
        }
    }
    let (kept, risk) = if let Some(until) = point.revocations_until {
        console.note(&format!(
            "sessions that stay active: {}",
            point.active_sessions()
        ));
        (
            KeptState::Sessions(until),
            format!("Anything revoked after {until} may become valid again."),
        )
    } else {
        console.note("warning: the destination has no archive of that cluster. If it is a copy, also copy its subdirectories");
        (
            KeptState::Nothing,
            "Every session will be revoked.".to_owned(),
        )
    };
    if !is_confirmed {
        ask::confirm(console, &risk)?;
    }
    Ok(kept)
}
