//! Adds users, and deletes every second one. Changes of users have no revisions, so a follower copies them separately.

use kv_client::api::{AuthAnswer, AuthChange, AuthChanged, AuthQuestion};

use crate::checker::loss::Loss;
use crate::workload::Worker;

/// Last change of a user, which was answered.
pub(in crate::workload) struct UserChange {
    name: String,
    exists: bool,
    /// Time at which the first change of the user was called.
    call: u64,
}

pub(super) async fn run(mut worker: Worker) {
    let mut count = 0u64;
    while !worker.is_over() {
        count += 1;
        let name = format!("user{count}");
        let call = worker.recorder.now();
        let exists = count.is_multiple_of(2);
        let mut is_done =
            change(&mut worker, AuthChange::AddUser { name: name.clone(), password: None }).await;
        if is_done && !exists {
            is_done = change(&mut worker, AuthChange::DeleteUser(name.clone())).await;
        }
        if is_done {
            worker.recorder.observe(|observed| observed.user_changes.push(UserChange { name, exists, call }));
        }
    }
}

/// Returns whether the change is known to be made.
async fn change(worker: &mut Worker, change: AuthChange) -> bool {
    let answer = worker.client.change_auth(change).await;
    for _ in 0..PAUSES_PER_CHANGE {
        worker.rest().await;
    }
    matches!(answer, Ok(AuthChanged::Done { .. }))
}

/// Checks that the users are those of the answered changes. A forced switch may lose the changes before it.
pub(super) async fn check(worker: &Worker, loss: Option<&Loss>) {
    let answer = worker.client.auth(AuthQuestion::Users).await;
    let Ok(AuthAnswer::Names(names)) = answer else {
        return worker.recorder.contradiction(format!("the users cannot be listed: {answer:?}"));
    };
    let mut changes = Vec::new();
    worker.recorder.observe(|observed| changes.append(&mut observed.user_changes));
    changes.retain(|change| loss.is_none_or(|loss| change.call > loss.time));
    if let Some(UserChange { name, exists, .. }) =
        changes.iter().find(|it| names.contains(&it.name) != it.exists)
    {
        let what = if *exists { "was added, and is missing" } else { "was deleted, and exists" };
        worker.recorder.contradiction(format!("the user {name} {what}"));
    }
}

const PAUSES_PER_CHANGE: u32 = 3;
