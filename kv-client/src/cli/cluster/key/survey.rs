//! Keys of all nodes at one time, and whether the old one is still needed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use kv_client::api::{Denial, KeyUse, KvNodeClient, OLD_CLIENTS_MAX, UserFile};
use kv_client::terminal;
use rpc_core::rpc::{CallError, Code};
use serde::Serialize;

use crate::cli::common::context::Context;
use crate::cli::common::nodes;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Answers of the endpoints, and of the members that they name.
#[derive(Serialize)]
pub(super) struct Survey {
    nodes: Vec<Node>,
    /// Users whose key file no node has seen with the new key. `None` if no node reports such files.
    #[serde(skip_serializing_if = "Option::is_none")]
    old_users: Option<BTreeSet<String>>,
}

#[derive(Serialize)]
struct Node {
    /// Address as given by the user, or as in the membership.
    address: String,
    #[serde(skip)]
    reached_at: Option<SocketAddr>,
    #[serde(flatten)]
    answer: Answer,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Answer {
    Keys(KeyUse),
    Failed { error: String },
}

impl Survey {
    /// Asks all nodes. Each has `timeout` for an answer.
    pub(super) async fn take(context: &Context, timeout: Duration) -> Self {
        let mut asked = Vec::new();
        for found in nodes::find(context, timeout).await {
            let answer = match found.answer {
                Ok(_) => ask(context, &found.name, timeout).await,
                Err(error) => Err(error),
            };
            asked.push(match answer {
                Ok((at, keys)) => {
                    Node { address: found.name, reached_at: Some(at), answer: Answer::Keys(keys) }
                }
                Err(error) => {
                    Node { address: found.name, reached_at: None, answer: Answer::Failed { error } }
                }
            });
        }
        Self::new(asked)
    }

    fn new(mut nodes: Vec<Node>) -> Self {
        let mut files: Option<Vec<UserFile>> = None;
        for node in &mut nodes {
            if let Answer::Keys(used) = &mut node.answer
                && let Some(reported) = used.user_files.take()
            {
                files.get_or_insert_default().extend(reported);
            }
        }
        Self { nodes, old_users: files.as_deref().map(old_users) }
    }

    /// Returns the addresses of the nodes that answered.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().filter_map(|node| node.reached_at).collect()
    }

    /// Returns whether all nodes answered with the same keys.
    pub(super) fn is_uniform(&self) -> bool {
        let first = self.nodes.first().and_then(Node::keys);
        first.is_some() && self.nodes.iter().all(|node| node.keys() == first)
    }

    /// Returns the first reason why the old key cannot be dropped without failing requests.
    pub(super) fn obstacle(&self) -> Option<String> {
        let Some(new) = self.nodes.iter().find_map(|node| node.keys()?.get(1)) else {
            return Some("no node has two keys".to_owned());
        };
        for Node { address, answer, .. } in &self.nodes {
            match answer {
                Answer::Failed { error } => return Some(format!("{address}: {error}")),
                Answer::Keys(used) if used.keys.last() != Some(new) => {
                    return Some(format!("{address} does not have {new} as its new key"));
                }
                Answer::Keys(_) => {}
            }
        }
        if self.old_users.is_none() {
            return Some("no node reports the key files of users".to_owned());
        }
        let is_used = |node: &&Node| matches!(&node.answer, Answer::Keys(used) if used.old_count > 0);
        self.nodes
            .iter()
            .find(is_used)
            .map(|node| format!("{} has clients that use the old key", node.address))
            .or_else(|| self.describe_old_users())
    }

    fn describe_old_users(&self) -> Option<String> {
        let users = self.old_users.as_ref().filter(|users| !users.is_empty())?;
        let mut names: Vec<String> = users.iter().take(OLD_CLIENTS_MAX).cloned().collect();
        if users.len() > names.len() {
            names.push(format!("{} not listed", users.len() - names.len()));
        }
        let names = names.join(", ");
        Some(format!("the key files of these users need `key update`: {}", terminal::line(names.as_bytes())))
    }

    pub(super) fn print(&self, context: &Context) -> Result<(), Exit> {
        if context.format == Format::Json {
            return print_json(self);
        }
        let width = self.nodes.iter().map(|node| node.address.len()).max().unwrap_or_default();
        for Node { address, answer, .. } in &self.nodes {
            let text = match answer {
                Answer::Keys(used) => describe(used),
                Answer::Failed { error } => error.clone(),
            };
            print_line(&terminal::line(format!("{address:width$}  {text}").as_bytes()))?;
        }
        if let Some(line) = self.describe_old_users() {
            print_line(&line)?;
        }
        Ok(())
    }
}

impl Node {
    fn keys(&self) -> Option<&[String]> {
        match &self.answer {
            Answer::Keys(used) => Some(&used.keys),
            Answer::Failed { .. } => None,
        }
    }
}

/// Returns the names of the users that lack the new key, or their public keys if the caller may not see names.
fn old_users(files: &[UserFile]) -> BTreeSet<String> {
    // One witness is enough: a client need not call every node, and a node forgets when it restarts.
    let updated: BTreeSet<&String> =
        files.iter().filter(|file| file.has_new_key).map(|file| &file.key).collect();
    let old = files.iter().filter(|file| !updated.contains(&file.key));
    old.map(|file| file.user.as_ref().unwrap_or(&file.key).clone()).collect()
}

async fn ask(context: &Context, name: &str, timeout: Duration) -> Result<(SocketAddr, KeyUse), String> {
    let addresses = context.client.addresses(name).await.unwrap_or_default();
    let address = *addresses.first().ok_or("cannot resolve the name")?;
    match KvNodeClient::new(context.remote(address)).key_use().timeout(timeout).await {
        Ok(used) => Ok((address, used)),
        Err(CallError::Rpc(error)) if error.code == Code::MethodNotFound => Err(Denial::NO_METHOD.to_owned()),
        Err(_) => Err("no answer".to_owned()),
    }
}

fn describe(used: &KeyUse) -> String {
    let [old, new] = &used.keys[..] else { return used.keys.join(" ") };
    let mut clients = Vec::new();
    for client in &used.old_clients {
        clients.push(match &client.user {
            Some(user) => format!("{} ({user})", client.address),
            None => client.address.clone(),
        });
    }
    let unnamed = used.old_count.saturating_sub(clients.len() as u64);
    if unnamed > 0 {
        clients.push(format!("{unnamed} not listed"));
    }
    let clients = if clients.is_empty() { "no client".to_owned() } else { clients.join(", ") };
    format!("old {old}  new {new}  old key used by: {clients}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(nodes: &[Option<(&str, u64)>]) -> Survey {
        let node = |(index, given): (usize, &Option<(&str, u64)>)| {
            let answer =
                given.map_or(Answer::Failed { error: "no answer".to_owned() }, |(keys, old_count)| {
                    let mut used = KeyUse::default();
                    used.keys = keys.split(' ').map(str::to_owned).collect();
                    used.old_count = old_count;
                    used.user_files = Some(Vec::new());
                    Answer::Keys(used)
                });
            Node { address: format!("n{index}"), reached_at: None, answer }
        };
        Survey::new(nodes.iter().enumerate().map(node).collect())
    }

    #[test]
    fn the_old_key_is_needed_until_every_node_and_client_has_the_new_one() {
        let both = Some(("a b", 0));
        for (nodes, expected) in [
            ([Some(("a", 0)), Some(("a", 0))], Some("no node has two keys")),
            ([both, Some(("a", 0))], Some("n1 does not have b as its new key")),
            ([both, Some(("a c", 0))], Some("n1 does not have b as its new key")),
            ([both, None], Some("n1: no answer")),
            ([both, Some(("a b", 1))], Some("n1 has clients that use the old key")),
            ([both, both], None),
            ([Some(("b", 0)), both], None),
        ] {
            assert_eq!(survey(&nodes).obstacle().as_deref(), expected);
        }
        let unchecked = Survey { old_users: None, ..survey(&[both, both]) };
        assert_eq!(unchecked.obstacle().as_deref(), Some("no node reports the key files of users"));
        assert!(survey(&[both, both]).is_uniform() && !survey(&[both, None]).is_uniform());
    }
}
