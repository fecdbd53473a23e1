//! `curfew restore`: creates the data directory of a new cluster from a backup.

use super::Console;
use super::args::{RestoreArgs, ServeArgs};
use super::backup::{refuse_secret_in_variable, warn_about_parts};
use super::error::CliError;
use super::files;
use super::newest_backup::{OpenedBackup, open_newest};
use super::terminal::ask;
use super::terminal::show::clean;
use curfew_model::domain::Timestamp;
use curfew_platform::clock::Clock;
use curfew_server::boot::restore;
use curfew_server::boot::{
    BackupFiles, Exported, KeptState, Restored, RestoredCa, can_restore, end_by_parts,
    end_exported, read_backup,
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
    // Only root can read both the operator's copy of the secret and the directory of the service.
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
    let OpenedBackup {
        backup,
        file,
        place,
    } = open_newest(console, &files, &args.file, &args.passphrase)?;
    let header = backup.header().clone();
    if place.is_some() {
        console.note(&clean(&format!(
            "the newest intact backup is {}, of the cluster {}, made at {}",
            file.display(),
            header.cluster,
            header.at
        )));
    }
    let passphrase = args.passphrase.for_backup(console, &header)?;
    let mut state = read_backup(&found, &file, backup, passphrase.as_deref())?;
    let now = Timestamp(Clock::system().wall_ms());
    let kept = match args.revocations.as_ref().or(place.as_ref()) {
        _ if args.accept_resurrection => KeptState::Everything,
        None => KeptState::Nothing,
        Some(path) if files.is_place(path) => {
            let ended = end_by_parts(&mut state, &header, (&files, path), &found, now)?;
            confirm(console, ended, args.yes)?
        }
        Some(export) => confirm(
            console,
            Some(end_exported(&mut state, &header, export, now)?),
            args.yes,
        )?,
    };
    let prepare = |data_dir: &Path| {
        if let Some(file) = &args.secret_file {
            files::replace(
                &data_dir.join(CLUSTER_SECRET_FILE),
                &fs::read(file)?,
                0o600,
                None,
            )?;
        }
        serve.flags().kept().keep_all(data_dir)
    };
    let Restored {
        cluster,
        sessions: census,
        root_key,
        encrypted,
        ca,
        webhooks,
        plain_values,
    } = restore(config, found, &header, state, kept, &prepare)?;
    let data_dir = config.node.data_dir.display();
    console.print(&format!(
        "{data_dir} has the new cluster {cluster}, with the state of {}",
        header.at
    ))?;
    let visitors = match census.visitors {
        0 => String::new(),
        visitors => format!(", {visitors} of them of visitors"),
    };
    let sessions = census.sessions;
    console.note(&match kept {
        KeptState::Nothing => format!(
            "the sessions of the backup have ended ({sessions} were active{visitors}), so users must log in again; API keys that were revoked after the \
             backup are valid again: revoke them again"
        ),
        KeptState::Sessions(until) => format!("sessions and API keys that ended in the cluster {} until {until} stay ended; revoke again what you have revoked later", header.cluster),
        KeptState::Everything | KeptState::Applied(_) => format!(
            "the sessions of the backup stay active ({sessions}{visitors}); sessions, API keys and signing keys that were revoked after the backup are valid \
             again: revoke them again"
        ),
    });
    if place.is_some() {
        let old = header.cluster;
        console.note(&format!("no node deletes the files of the old cluster {old}: delete them when the new one has its own backups"));
    }
    warn_of_unreadable(console, &encrypted, &ca);
    tell_of_paused(console, &webhooks);
    tell_of_plain(console, plain_values);
    if let RestoredCa::Kept(name) = &ca {
        console.note(&format!(
            "the CA is that of the backup, {name}; if you have replaced it since, replace it again"
        ));
    }
    let flags = serve.typed();
    console.note(&root_key_is(root_key, &flags));
    console.note(&format!(
        "{}\nthen other machines can join: `curfew cluster invite`",
        next_start(&flags)
    ));
    Ok(())
}

/// The secrets of the settings, or with the cluster secret of `--secret-file`.
fn secrets(config: &Config, file: Option<&Path>) -> Result<NodeSecrets, CliError> {
    let Some(file) = file else {
        return Ok(config.secrets()?);
    };
    refuse_secret_in_variable()?;
    let own = config.node.data_dir.join(CLUSTER_SECRET_FILE);
    let other = match &config.cluster.secret_file {
        Some(named) => Some(named.display().to_string()),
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

/// Says what the new cluster cannot decrypt.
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

/// Says which webhooks wait for the operator.
pub(super) fn tell_of_paused(console: &mut Console<'_>, webhooks: &[String]) {
    for name in webhooks {
        console.note(&format!(
            "the webhook {name} is paused; unless this is a copy for a test, run `curfew webhooks resume {name}` after the start"
        ));
    }
}

/// Says what has become of the plain values.
pub(super) fn tell_of_plain(console: &mut Console<'_>, kept: Option<u64>) {
    if let Some(kept) = kept {
        console.note(&format!(
            "the plain values with a lifetime are dropped, so that no used token among them returns; {kept} without one stay, and may be outdated"
        ));
    }
}

/// Says where the root API key is.
pub(super) fn root_key_is(place: Option<String>, flags: &str) -> String {
    match place {
        Some(place) => format!("the root API key is in {place}"),
        None => format!(
            "the root API key is that of the old cluster; if you have lost it, run `curfew api-keys reset-root{flags}` after the start"
        ),
    }
}

/// Says how to start the restored node. A secret from the environment is not in the data directory,
/// so the node needs the same variable.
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

/// Says what has ended since the backup, and lets the operator confirm. `None`: nothing says that.
fn confirm(
    console: &mut Console<'_>,
    ended: Option<Exported>,
    is_confirmed: bool,
) -> Result<KeptState, CliError> {
    warn_about_parts(console, ended.as_ref());
    let (kept, risk) = if let Some(ended) = ended {
        let Exported {
            until,
            kept,
            kept_visitors,
            ended: count,
            api_keys_revoked,
            ..
        } = ended;
        console.note(&format!(
            "the revocations reach until {until}\nsessions of the backup that stay active: {kept}\nsessions that have ended since, or may have: {count}\nAPI keys \
             that were revoked or replaced since: {api_keys_revoked}"
        ));
        if kept_visitors > 0 {
            console.note(&format!(
                "sessions without a user that stay: {kept_visitors}. If they are logins, a logout that only changes their value is undone"
            ));
        }
        if !ended.has_all_policies {
            console.note("not every policy since the backup is known, and one may have shortened sessions: so all of them end");
        }
        (
            KeptState::Sessions(until),
            format!("What was revoked after {until} is not known, and would be valid again."),
        )
    } else {
        console.note("warning: the place has no logouts of that cluster. If you have copied it, also copy its folder `revocations`");
        (KeptState::Nothing, "Every session would end.".to_owned())
    };
    if !is_confirmed {
        ask::confirm(console, &risk)?;
    }
    Ok(kept)
}
