//! Plans the removal of the service. No step deletes data, secrets, or settings.

use super::install::member_file;
use super::install_record::{InstallRecord, RECORD_FILE};
use super::layout::{self, DATA_DIR, PATHS_FILE, SETTINGS_DIR, UNIT_FILE, USER};
use super::settings::unused_path;
use super::steps::{FileSpec, Owner, Plan, Step};
use super::{relocate, system};
use crate::cli::error::CliError;
use curfew_server::config::SYSTEM_FILE;
use std::path::Path;

pub(super) fn plan() -> Result<Plan, CliError> {
    let mut plan = Plan {
        success_message: "no node is running as a service on this machine".to_owned(),
        ..Plan::default()
    };
    let is_started = system::is_started();
    let is_enabled = system::is_enabled();
    plan.final_rollback_steps
        .extend(is_started.then_some(Step::Systemctl("start")));
    plan.final_rollback_steps
        .extend(is_enabled.then_some(Step::Systemctl("enable")));
    plan.final_rollback_steps.push(Step::DaemonReload);
    plan.steps
        .extend(is_started.then_some(Step::Systemctl("stop")));
    plan.steps
        .extend(is_enabled.then_some(Step::Systemctl("disable")));
    let record = InstallRecord::read().map_err(CliError::Failed)?;
    if let Some(record) = &record {
        plan_restore(&mut plan, record)?;
    }
    let units = [UNIT_FILE, PATHS_FILE]
        .into_iter()
        .filter(|path| layout::is_generated(path));
    plan.steps
        .extend(units.map(|path| Step::Remove(path.into())));
    plan.steps
        .extend(record.map(|_| Step::Remove(RECORD_FILE.into())));
    plan.steps
        .extend((!plan.steps.is_empty()).then_some(Step::DaemonReload));
    Ok(plan)
}

fn plan_restore(plan: &mut Plan, record: &InstallRecord) -> Result<(), CliError> {
    let data_dir = &record.data_dir;
    let owner = Owner::Ids(record.owner);
    for dir in [data_dir, Path::new(DATA_DIR)] {
        relocate::recover(dir).map_err(|error| {
            CliError::Failed(format!("{} cannot be used: {error}", dir.display()))
        })?;
    }
    let member_path = member_file(data_dir)?;
    let mut service_member_path = member_path.clone();
    if data_dir != Path::new(DATA_DIR)
        && relocate::has_store(Path::new(DATA_DIR))
        && service_uses_default_data_dir()
    {
        if !relocate::is_available(data_dir) {
            return Err(CliError::Rejected(format!(
                "{} is not empty: move it elsewhere so that the data can be moved back",
                data_dir.display()
            )));
        }
        plan.steps
            .push(Step::Move(DATA_DIR.into(), data_dir.clone()));
        plan.steps.push(Step::Chown(data_dir.clone(), owner));
        service_member_path = member_file(Path::new(DATA_DIR))?;
    } else if data_dir.exists() {
        plan.chown(data_dir, owner);
    }
    let bytes = std::fs::read(&service_member_path).unwrap_or_default();
    plan.write(
        FileSpec {
            path: member_path,
            bytes,
            mode: 0o600,
            owner,
        },
        None,
    );
    record
        .backups
        .iter()
        .filter(|path| path.exists())
        .for_each(|path| plan.chown(path, owner));
    if let Ok(settings) = FileSpec::read(Path::new(SYSTEM_FILE)) {
        let path = unused_path(&settings.path, "removed");
        let description = format!("keep the service's settings as {}", path.display());
        plan.write(FileSpec { path, ..settings }, Some(description));
        match record
            .earlier_settings
            .as_deref()
            .and_then(|path| FileSpec::read(path).ok())
        {
            Some(previous) => plan.write(
                FileSpec {
                    path: SYSTEM_FILE.into(),
                    ..previous
                },
                Some(format!("restore the previous {SYSTEM_FILE}")),
            ),
            None => plan.steps.push(Step::Remove(SYSTEM_FILE.into())),
        }
    }
    plan.success_message = format!(
        "the node is stopped, and its data is in {}\nthe user {USER}, the binary, and the copies in {SETTINGS_DIR} were left in place\nto start the node as before, run {}",
        data_dir.display(),
        record.start
    );
    Ok(())
}

fn service_uses_default_data_dir() -> bool {
    let node = curfew_server::config::LocalNode::find(Some(Path::new(SYSTEM_FILE)));
    node.is_ok_and(|node| node.data_dir == Path::new(DATA_DIR))
}
