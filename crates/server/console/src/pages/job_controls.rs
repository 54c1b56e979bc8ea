//! Renders and handles the buttons that pause, resume, cancel, force, complete, undo or throttle a job.

use axum::extract::Path;
use axum::response::{Redirect, Response};
use ilmenite_types::identifier;
use maud::{Html, html};

use crate::request::FormPost;
use crate::result_set::Row;
use crate::sessions::SessionUser;
use crate::{actions, widgets};

pub(super) async fn submit(Path(id): Path<i64>, form: FormPost) -> Result<Redirect, Response> {
    let path = format!("/jobs/{id}");
    let result = form
        .request
        .run(actions::control_job(id, &form.fields), &path)
        .await?;
    // An undo returns the id of its own job.
    let job = result.first().and_then(|row| row.get("JOB_ID"));
    Ok(Redirect::to(&job.map_or(path, |id| format!("/jobs/{id}"))))
}

/// Renders the buttons that apply in the job's current state.
pub(super) fn controls(job: Row<'_>, has_super: bool, viewer: &SessionUser) -> Html {
    let (id, state, offer) = (job.text("JOB_ID"), job.text("STATE"), job.text("OFFERS"));
    if job.get("END_TIME").is_some() && offer != "undo" {
        return html! {};
    }
    let form = |inside: Html| widgets::post_form(viewer, &format!("/jobs/{id}"), inside);
    let button = |act: &str, label: &str| form(html! { button name="act" value=(act) { (label) } });
    html! {
        div.controls {
            @if offer == "complete" {
                (form(html! { button.main name="act" value="complete" { "Make visible" } }))
            } @else if matches!(state, "running" | "queueing") {
                (button("pause", "Pause"))
            }
            @if offer == "undo" {
                (widgets::confirmed("undo", "Undo", "Starts a new job that reverses this change.", button("undo", &format!("Undo job {id}"))))
            }
            @if job.get("BLOCKED_BY").is_some() && state != "queueing" {
                @let explanation = "Closes every connection whose transaction blocks the job, until the job ends. Those transactions roll back.";
                (widgets::confirmed("force", "Force", explanation, form(html! {
                    button.bad name="act" value="force" { "Force job " (id) }
                })))
            }
            @if state == "paused" { (button("resume", "Resume")) }
            @if matches!(state, "running" | "queueing" | "paused" | "pausing" | "unreadable") {
                @let explanation = "Stops the job and rolls back its work. The table keeps its current definition.";
                (widgets::confirmed("cancel", "Cancel", explanation, form(html! {
                    button.bad name="act" value="cancel" { "Cancel job " (id) }
                })))
            }
            // The speed of a backup, a restore or an export is an option of its statement.
            @if has_super && job.get("PHASE").is_some() && job.get("TABLE_NAME").is_some_and(|table| !table.is_empty()) {
                (widgets::confirmed("speed", "Speed", "Takes effect within a second. An empty field keeps its current setting.", form(html! {
                    label for="threads" { "Threads per node" }
                    input id="threads" name="threads" inputmode="numeric" pattern="[0-9]*" autocomplete="off";
                    label for="write-speed" { "Write limit per node and second, such as 20MiB (0 means no limit)" }
                    input id="write-speed" name="write_speed" autocomplete="off";
                    button name="act" value="speed" { "Set speed" }
                })))
            }
        }
    }
}

/// Returns the statement that recovers the data that the job dropped, while the data is retained.
pub(super) fn recovery_statement(job: Row<'_>, has_super: bool) -> Option<String> {
    if job.text("OFFERS") != "recover" {
        return None;
    }
    let (database, table) = (identifier(job.text("DB_NAME")), job.text("TABLE_NAME"));
    let id = job.text("JOB_ID");
    match (job.text("JOB_TYPE"), job.text("STATE")) {
        ("drop table", "synced") if has_super => Some(format!("RECOVER TABLE BY JOB {id}")),
        // With a table name, the statement needs only privileges on that table.
        ("drop table", "synced") => Some(format!(
            "FLASHBACK TABLE {database}.{} BY JOB {id}",
            identifier(table)
        )),
        ("drop schema", "synced") => Some(format!("FLASHBACK DATABASE {database} BY JOB {id}")),
        ("truncate table", "synced") => {
            let (table, to) = (identifier(table), identifier(&format!("{table}_before")));
            Some(format!("FLASHBACK TABLE {database}.{table} BY JOB {id} TO {to}"))
        }
        _ => None,
    }
}
