//! The pages that list findings, metrics, and periodic tasks.

use super::page::{Page, code_list};
use curfew_http::types::Check;
use curfew_model::command::PeriodicTask;
use curfew_telemetry::names;

pub(super) fn findings() -> String {
    let mut page = Page::new("Findings", "node/findings/src/check.rs");
    page.text(
        "A finding is the result of one of Curfew's diagnostic checks. Each finding describes the
         condition that was detected, its effect on users, and the steps to fix it. Finding names
         are stable, so you can use them in scripts, but the message text may change between releases.

         Each finding has one of three levels. A *failure* means that something isn't working. A
         *warning* means that logins still work, but an operator should take action. An *ok* finding
         needs no action.",
    );
    page.heading(2, "Cluster findings");
    page.text(
        "The console, `curfew cluster status`, and [`curfew doctor`](../run/troubleshooting.md) all
         report these findings. They cover every member that responds.",
    );
    for (title, introduction, checks) in Check::GROUPS {
        if checks.contains(&Check::ProductionReady) {
            page.heading(2, "Additional findings in `curfew doctor`");
            page.text(
                "Only `curfew doctor` reports the findings in this section.

                 On a node's machine, a complete report requires the root API key or a key with the
                 `admin:read` and `sessions:read` scopes. Without such a key, the `not_checked`
                 finding lists the checks that were skipped. You usually have to pass the key with
                 `--key-file`, because the root API key is stored only in the first node's data
                 directory, and `curfew secret save` moves it out of that directory. If you run the
                 command with an application's environment variables, it checks that application
                 and the health of the cluster.",
            );
        }
        page.heading(3, title);
        page.text(introduction);
        let rows = checks.iter().map(|check| {
            let level = format!("{:?}", check.level()).to_lowercase();
            [
                format!("`{}`", check.name()),
                level,
                check.condition().to_owned(),
            ]
        });
        page.table(["Finding", "Level", "Condition"], rows);
    }
    page.finish()
}

pub(super) fn metrics() -> String {
    let mut page = Page::new("Metrics", "node/telemetry/src/names.rs");
    page.text(
        "Each node exposes Prometheus metrics at `/metrics` on its `admin` listener. See
         [Monitoring](../run/monitoring.md) to set up Prometheus, the alert rules, and the Grafana
         dashboard.

         The tables show each metric's labels in braces after its name. Counters reset to zero when
         the process restarts.",
    );
    for (title, introduction) in names::GROUPS {
        page.heading(2, title);
        page.text(introduction);
        let metrics = names::ALL.iter().filter(|metric| metric.group == *title);
        let rows = metrics.map(|metric| {
            let name = match metric.labels {
                [] => format!("`{}`", metric.name),
                labels => format!("`{}{{{}}}`", metric.name, labels.join(",")),
            };
            [name, format!("{:?}", metric.kind), metric.help.to_owned()]
        });
        page.table(["Metric", "Type", "Description"], rows);
    }
    page.finish()
}

pub(super) fn tasks() -> String {
    let mut page = Page::new("Periodic tasks", "node/model/src/command/task.rs");
    page.text(
        "If a periodic task wrote [a log entry that crashes every node](../run/failed-entry.md),
         disable that task with the `node.disabled_tasks` setting so that it doesn't write the entry
         again. As long as any task is disabled, the node logs a warning at startup and reports the
         `tasks_disabled` finding.

         Disabling a task doesn't prevent a request from writing the same kind of entry. For
         example, an operator can still rotate the signing key manually.",
    );
    let rows = PeriodicTask::DESCRIPTIONS
        .iter()
        .map(|&(name, commands, effect)| {
            [format!("`{name}`"), code_list(commands), effect.to_owned()]
        });
    page.table(
        [
            "Task",
            "Command in the log line",
            "Effect while the task is disabled",
        ],
        rows,
    );
    page.finish()
}
