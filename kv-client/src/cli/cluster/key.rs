//! `key status|wait|update`

mod survey;

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use kv_client::UserKey;
use kv_client::api::{KeyUse, KvNodeClient};
use rpc_core::driver::key_file;
use rpc_core::security::{ClientKeys, KeySet, RingKeys};

use self::survey::Survey;
use crate::cli::common::context::Context;
use crate::cli::io::output::{note, print_json, print_line};
use crate::cli::{Exit, Format};

/// Monitor a rotation of the cluster key (see kv-server keygen --add)
#[derive(Debug, Args)]
pub(crate) struct Key {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Print the keys of each node, and the clients that still use the old one. Exits 1 if a node is silent or differs
    Status,
    /// Wait until the old key can be dropped: every node and the key file of every user have the new one, and no client uses the old one
    ///
    /// It gives up after 5 minutes, or after --timeout.
    Wait,
    /// Rewrite the key file of a user (--key-file) for the keys that the nodes have now
    Update,
}

impl Key {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let Some(ring) = &context.key_ring else {
            return Exit::Usage.because("this command needs a key: pass it with --key-file");
        };
        let done = match self.verb {
            Verb::Status => status(context).await,
            Verb::Wait => wait(context).await,
            Verb::Update => update(context, ring.keys()).await,
        };
        done.err().unwrap_or(Exit::Done)
    }
}

async fn status(context: &Context) -> Result<(), Exit> {
    let survey = Survey::take(context, context.client_with_default(ANSWER_TIME).timeout()).await;
    if !context.is_answered() {
        return Err(context.fail(Exit::NotApplied, "unreachable", context.silence()));
    }
    survey.print(context)?;
    if survey.is_uniform() { Ok(()) } else { Err(Exit::Failure) }
}

async fn wait(context: &Context) -> Result<(), Exit> {
    let deadline = context.runtime.now() + context.client_with_default(WAIT_TIME).timeout();
    let mut told = None;
    loop {
        let survey = Survey::take(context, ANSWER_TIME).await;
        let Some(obstacle) = survey.obstacle() else {
            return survey.print(context);
        };
        if context.runtime.now() + WAIT_PAUSE >= deadline {
            survey.print(context)?;
            let obstacle = if context.is_answered() { obstacle } else { context.silence() };
            return Err(Exit::Failure.because(format_args!("the old key is still needed: {obstacle}")));
        }
        if !context.quiet && told.as_ref() != Some(&obstacle) {
            note(format_args!("waiting: {obstacle}"));
            told = Some(obstacle);
        }
        context.runtime.sleep(WAIT_PAUSE).await;
    }
}

async fn update(context: &Context, own: RingKeys) -> Result<(), Exit> {
    let (RingKeys::Client(before, private), Some(file)) = (own, &context.key_file) else {
        return Err(Exit::Usage.because(
            "--key-file must be the key file of a user; `kv-server keygen --add` changes that of the cluster",
        ));
    };
    let timeout = context.client_with_default(ANSWER_TIME).timeout();
    let mut answers = Vec::new();
    let nodes = Survey::take(context, timeout).await.addresses();
    for &address in &nodes {
        let answer = KvNodeClient::new(context.remote(address)).user_keys().timeout(timeout).await;
        answers.extend(answer.ok().and_then(|text| UserKey::parse_cluster_keys(&text).ok()));
    }
    if answers.is_empty() {
        let message = format!(
            "no node told its keys (tried {}). If the old key was dropped, the user needs `kv-client user new-key`",
            context.endpoints()
        );
        return Err(context.fail(Exit::NotApplied, "unreachable", message));
    }
    let keys = needed(&before, &answers).clone();
    let ids: Vec<_> = keys.iter().map(|keys| keys.id().to_string()).collect();
    let is_changed = keys != before;
    let key = UserKey::of_parts(private, keys);
    if is_changed {
        let written = key_file::replace_text(file, &key.to_text());
        written.map_err(|error| context.fail(Exit::Failure, "key_file", error.to_string()))?;
    }
    show_to(&nodes, key, context).await;
    match context.format {
        Format::Json => print_json(&serde_json::json!({"keys": ids, "changed": is_changed})),
        Format::Simple if context.quiet => Ok(()),
        Format::Simple => {
            let state = if is_changed { "now works" } else { "already works" };
            print_line(&format!("{} {state} with {}", file.display(), ids.join(" and ")))
        }
    }
}

/// Lets `key wait` know that a user's new file has both keys.
pub(crate) async fn show(key: UserKey, context: &Context) {
    show_to(&Survey::take(context, ANSWER_TIME).await.addresses(), key, context).await;
}

/// Connects with the content of a file that was written. That is the nodes' only proof that the file has the new key.
async fn show_to(nodes: &[SocketAddr], key: UserKey, context: &Context) {
    // A follower refuses a new user until it has applied the entry, and a single witness forgets when it restarts.
    let deadline = context.runtime.now() + ANSWER_TIME;
    let mut unaware = show_once(nodes, &key, context).await;
    while !unaware.is_empty() && context.runtime.now() < deadline {
        context.runtime.sleep(SHOW_PAUSE).await;
        unaware = show_once(&unaware, &key, context).await;
    }
    if unaware.len() == nodes.len() {
        note(format_args!("no node has seen the new file yet: `key wait` lists its user until it is used"));
    }
}

/// Connects to each node, and returns those that have not seen the file with their newest key.
async fn show_once(nodes: &[SocketAddr], key: &UserKey, context: &Context) -> Vec<SocketAddr> {
    let Ok((_, peer)) = context.connect_with(kv_client::Key::User(key.clone()).security()) else {
        return nodes.to_vec();
    };
    let call = |node: &SocketAddr| {
        KvNodeClient::new(peer.remote(*node)).key_use().timeout(ANSWER_TIME).into_future()
    };
    let answers = join_all(nodes.iter().map(call)).await;
    // The nodes drop the connections by themselves if this takes too long.
    let _ = context.runtime.timeout(ANSWER_TIME, peer.close()).await;

    let public = key.public().to_string();
    let has_seen =
        |used: &KeyUse| used.user_files.iter().flatten().all(|file| file.key != public || file.has_new_key);
    let unaware = nodes.iter().zip(answers).filter(|(_, answer)| !answer.as_ref().is_ok_and(has_seen));
    unaware.map(|(node, _)| *node).collect()
}

/// Returns the keys that a user's file should have, given those that it has and those of the nodes.
fn needed<'a>(own: &'a KeySet<ClientKeys>, nodes: &'a [KeySet<ClientKeys>]) -> &'a KeySet<ClientKeys> {
    // A node that lags behind the others must not take a key away.
    let is_ahead = |keys: &&KeySet<ClientKeys>| keys.has_two() && keys.newest() != own.oldest();
    let is_dropped = nodes.iter().all(|keys| keys.oldest() == own.newest());
    nodes.iter().find(is_ahead).or_else(|| nodes.first().filter(|_| is_dropped)).unwrap_or(own)
}

/// Default time for the answer of a node.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Default time limit of `wait`. Kubernetes takes up to two minutes to pass a changed secret on.
const WAIT_TIME: Duration = Duration::from_secs(300);
/// Pause between two surveys of `wait`.
const WAIT_PAUSE: Duration = Duration::from_millis(500);
const SHOW_PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use rpc_core::security::SharedKey;

    use super::*;

    #[test]
    fn a_user_gets_a_new_key_from_any_node_and_loses_the_old_one_with_the_last() {
        let key = |byte| SharedKey::new([byte; 32]).for_clients();
        let (old, both, new) = (KeySet::one(key(1)), KeySet::two(key(1), key(2)), KeySet::one(key(2)));
        let next = KeySet::two(key(2), key(3));
        for (own, nodes, expected) in [
            (&old, [&old, &old], &old),
            (&old, [&old, &both], &both),
            (&both, [&old, &old], &both),
            (&both, [&new, &both], &both),
            (&both, [&new, &new], &new),
            (&new, [&both, &new], &new),
            (&both, [&new, &next], &next),
        ] {
            assert_eq!(needed(own, &nodes.map(Clone::clone)), expected);
        }
    }
}
