//! `member add`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use kv_client::Endpoint;
use kv_client::api::{
    ChangeError, KvClusterClient, Learner, MemberChange, Roster, RosterChange, RosterError, peer_address,
};
use kv_client::shell::quote;
use kv_client::terminal;
use rpc_core::rpc::CallError;
use serde::Serialize;

use super::{TIMEOUT_DEFAULT, change, fail_roster, named, peer_url, report};
use crate::cli::common::context::Context;
use crate::cli::common::{learners, names, nodes};
use crate::cli::io::output::note;
use crate::cli::{Exit, Format};

/// Add an empty node: it gets an id, copies the state, and becomes a voter once it has caught up
///
/// Waits as long as the node makes progress, unless --timeout is given. If the command ends earlier, run it
/// again to continue. To add a node that does not run yet, use --no-wait.
#[derive(Debug, Args)]
pub(super) struct Add {
    /// Address of the empty node, or its peer URL
    #[arg(value_name = "HOST:PORT", value_parser = peer_url)]
    url: String,
    /// Give it no vote until `member promote`: a read replica
    #[arg(long)]
    learner: bool,
    /// Only register the member, and print how to start its node. It joins when it runs
    #[arg(long)]
    no_wait: bool,
    /// Name for the printed options of the node; no other member may have it
    #[arg(long, value_name = "NAME", requires = "no_wait")]
    name: Option<String>,
}

#[derive(Debug, Serialize)]
struct AddedObject {
    added: u64,
}

impl Add {
    pub(super) async fn run(self, context: &Context) -> Result<Exit, Exit> {
        let address = peer_address(&self.url).map_err(|problem| Exit::Usage.because(problem))?;
        // Every version has this way, but it stores no URL.
        if !self.learner && !self.no_wait && !self.url.contains("://") {
            return add_voter(context, &address).await;
        }
        let roster = named::roster(context).await?;
        if let Some(other) = roster.members.iter().find(|member| Some(&member.name) == self.name.as_ref()) {
            let message = format!("not changed: {} has this --name", names::member(other));
            return Err(context.fail(Exit::ConditionFailed, "already_member", message));
        }
        let id = self.register(context, &roster).await?;
        if self.no_wait {
            let options = start_options(&roster, &address, self.name.as_deref());
            let sentence = format!(
                "member {id} is added. Start its node with an empty directory, and with:\n  {options}"
            );
            return Ok(report(context, &AddedObject { added: id }, &sentence));
        }
        let node = self.await_node(context, id).await?;
        await_name(context, &address, node).await;
        let sentence = match self.learner {
            true => format!("the node at {address} is a learner as node {node}"),
            false => format!("the node at {address} votes as node {node}"),
        };
        Ok(report(context, &AddedObject { added: node }, &sentence))
    }

    /// Adds the member to the roster, and returns its id. `before` is the roster without it.
    async fn register(&self, context: &Context, before: &Roster) -> Result<u64, Exit> {
        let change = RosterChange::Add { peer_urls: vec![self.url.clone()], learner: self.learner };
        match context.client_with_default(TIMEOUT_DEFAULT).roster_change(change).await {
            Ok(changed) => Ok(changed.id),
            // The same command was interrupted while it waited.
            Err(CallError::Method(RosterError::Change(ChangeError::AlreadyMember { id })))
                if !self.no_wait
                    && before.get(id).is_some_and(|it| !it.voter && it.learner == self.learner) =>
            {
                Ok(id)
            }
            Err(error) => Err(fail_roster(context, error)),
        }
    }

    /// Waits until the node of the member `id` votes, or has caught up as a learner. Returns the id of that node.
    async fn await_node(&self, context: &Context, id: u64) -> Result<u64, Exit> {
        let undo = context.line(&format!("member remove {id}"));
        let unfinished =
            format!("member {id} is added, and joins by itself while its node runs. To undo this:\n  {undo}");
        context.set_unfinished(unfinished.clone());
        let runtime = &context.runtime;
        let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
        let mut deadline = runtime.now() + timeout;
        let mut next_note = runtime.now() + FIRST_NOTE;
        let mut seen: Option<Learner> = None;
        while runtime.now() < deadline {
            runtime.sleep(LOOK_INTERVAL).await;
            let Ok(roster) = context.client.roster().await else { continue };
            let Some(member) = roster.get(id) else { continue };
            if let Some(node) = member.node.filter(|_| member.voter) {
                return Ok(node);
            }
            let endpoints = context.client.endpoints().iter().map(Endpoint::as_str);
            let all =
                learners::learners(context, endpoints, context.client.timeout()).await.unwrap_or_default();
            if let Some(now) = all.into_iter().find(|learner| Some(learner.id) == member.node) {
                // Under load, a learner never has the newest entry. It is close if it has those of the last look.
                let goal = seen.as_ref().unwrap_or(&now).last_log;
                if self.learner && now.answers && now.matched >= goal {
                    return Ok(now.id);
                }
                if !context.has_timeout()
                    && seen.as_ref().is_none_or(|before| learners::is_ahead(&now, before))
                {
                    deadline = runtime.now() + timeout;
                }
                seen = Some(now);
            }
            if runtime.now() >= next_note && !context.quiet && context.format == Format::Simple {
                next_note = runtime.now() + learners::LINE_INTERVAL;
                note(
                    seen.as_ref()
                        .map_or_else(|| format!("waiting for a node at {}", self.url), learners::sentence),
                );
            }
        }
        Err(context.fail(Exit::Unknown, "unfinished", format!("not finished in time: {unfinished}")))
    }
}

/// Adds the running node at `address` with a vote.
async fn add_voter(context: &Context, address: &str) -> Result<Exit, Exit> {
    let before = names::look_up(context).await;
    let node = change(context, MemberChange::Add { address: address.to_owned() }, &before).await?;

    await_name(context, address, node).await;
    Ok(report(context, &AddedObject { added: node }, &format!("the node at {address} votes as node {node}")))
}

/// Waits briefly until the cluster knows the name of a new node, so that the next command can use it. The node
/// publishes its name a moment after it has joined.
async fn await_name(context: &Context, address: &str, node: u64) {
    let runtime = &context.runtime;
    let deadline = runtime.now() + NAME_TIME_MAX;
    let Ok(socket) = nodes::address(&context.client, runtime, address, deadline).await else { return };
    let asked = KvClusterClient::new(context.remote(socket)).roster().timeout(LOOK_INTERVAL * 2).await;
    let Ok(own) = asked else { return };
    let Some(name) = own.of_node(node).map(|member| &member.name) else { return };

    while runtime.now() < deadline {
        let known = names::look_up(context).await;
        if known.of_node(node).is_some_and(|member| member.name == *name) {
            return;
        }
        runtime.sleep(LOOK_INTERVAL).await;
    }
}

/// Returns the options of `kv-server run` for a new node at `address`.
fn start_options(roster: &Roster, address: &str, name: Option<&str>) -> String {
    let numbered = roster.members.iter().filter_map(|member| Some((member.number?, member.address.as_str())));
    let mut members: BTreeMap<u64, &str> = numbered.collect();
    // Members that have not started were told the next numbers.
    let unnumbered = roster.members.iter().filter(|member| member.number.is_none()).count() as u64;
    let number = members.keys().next_back().map_or(1, |highest| highest + 1) + unnumbered;
    members.insert(number, address);
    let members: Vec<String> =
        members.iter().map(|(number, address)| format!("{number}={address}")).collect();
    let name = name.map(|name| format!(" --name={}", quote(name))).unwrap_or_default();
    let options = format!("--join --id {number}{name} --members {}", quote(&members.join(",")));
    terminal::line(options.as_bytes()).into_owned()
}

/// Time between two checks of the new member.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which the command waits for the name of the new member.
const NAME_TIME_MAX: Duration = Duration::from_secs(3);
/// Time after which the command first says what it waits for.
const FIRST_NOTE: Duration = Duration::from_secs(2);
