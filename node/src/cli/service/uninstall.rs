//! Plans the removal of the service. No step deletes data, secrets, or settings.

use super::install::member_file;
use super::layout::{self, DATA_DIR, PATHS_FILE, SETTINGS_FOLDER, UNIT_FILE, USER};
use super::record::{RECORD_FILE, Record};
use super::settings::free_name;
use super::steps::{NewFile, Owner, Plan, Step};
use super::{moving, system};
use crate::cli::error::CliError;
use curfew_server::config::SYSTEM_FILE;
use std::path::Path;

pub(super) fn plan() -> Result<Plan, CliError> {
    let mut plan = Plan {
        result: "no node is running as a service on this machine".to_owned(),
        ..Plan::default()
    };
    let is_started = system::is_started();
    let is_enabled = system::is_enabled();
    plan.last_undo
        .extend(is_started.then_some(Step::Service("start")));
    plan.last_undo
        .extend(is_enabled.then_some(Step::Service("enable")));
    plan.last_undo.push(Step::Reload);
    plan.steps
        .extend(is_started.then_some(Step::Service("stop")));
    plan.steps
        .extend(is_enabled.then_some(Step::Service("disable")));
    let record = Record::read().map_err(CliError::Failed)?;
    if let Some(record) = &record {
        give_back(&mut plan, record)?;
    }
    let units = [UNIT_FILE, PATHS_FILE]
        .into_iter()
        .filter(|it| layout::is_marked(it));
    plan.steps.extend(units.map(|it| Step::Remove(it.into())));
    plan.steps
        .extend(record.map(|_| Step::Remove(RECORD_FILE.into())));
    plan.steps
        .extend((!plan.steps.is_empty()).then_some(Step::Reload));
    Ok(plan)
}

fn give_back(plan: &mut Plan, record: &Record) -> Result<(), CliError> {
    let (data_dir, owner) = (&record.data_dir, Owner::Ids(record.owner));
    for place in [data_dir, Path::new(DATA_DIR)] {
        moving::recover(place).map_err(|error| {
            CliError::Failed(format!("{} cannot be used: {error}", place.display()))
        })?;
    }
    let member = member_file(data_dir)?;
    let mut of_service = member.clone();
    if data_dir != Path::new(DATA_DIR)
        && moving::has_store(Path::new(DATA_DIR))
        && is_in_default_place()
    {
        if !moving::is_free(data_dir) {
            return Err(CliError::Refused(format!(
                "{} is not empty: move it elsewhere so that the data can be moved back",
                data_dir.display()
            )));
        }
        plan.steps
            .push(Step::Move(DATA_DIR.into(), data_dir.clone()));
        plan.steps.push(Step::Give(data_dir.clone(), owner));
        of_service = member_file(Path::new(DATA_DIR))?;
    } else if data_dir.exists() {
        plan.give(data_dir, owner);
    }
    let bytes = std::fs::read(&of_service).unwrap_or_default();
    plan.write(
        NewFile {
            path: member,
            bytes,
            mode: 0o600,
            owner,
        },
        None,
    );
    record
        .backups
        .iter()
        .filter(|it| it.exists())
        .for_each(|it| plan.give(it, owner));
    if let Ok(settings) = NewFile::read(Path::new(SYSTEM_FILE)) {
        let path = free_name(&settings.path, "removed");
        let text = format!("keep the service's settings as {}", path.display());
        plan.write(NewFile { path, ..settings }, Some(text));
        match record
            .earlier_settings
            .as_deref()
            .and_then(|it| NewFile::read(it).ok())
        {
            Some(earlier) => plan.write(
                NewFile {
                    path: SYSTEM_FILE.into(),
                    ..earlier
                },
                Some(format!("restore the previous {SYSTEM_FILE}")),
            ),
            None => plan.steps.push(Step::Remove(SYSTEM_FILE.into())),
        }
    }
    plan.result = format!(
        "the node is stopped, and its data is in {}\nthe user {USER}, the binary, and the copies in {SETTINGS_FOLDER} were left in place\nto start the node as before, run {}",
        data_dir.display(),
        record.start
    );
    Ok(())
}

fn is_in_default_place() -> bool {
    let node = curfew_server::config::LocalNode::find(Some(Path::new(SYSTEM_FILE)));
    node.is_ok_and(|it| it.data_dir == Path::new(DATA_DIR))
}
