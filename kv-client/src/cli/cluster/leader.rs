//! `leader move [MEMBER]`

use clap::{Args, Subcommand};
use kv_client::api::MemberChange;
use serde::Serialize;

use super::member;
use super::member::named::Named;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::names;

/// Move the leadership to another member
#[derive(Debug, Args)]
pub(crate) struct Leader {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Move(Move),
}

/// Move the leadership to a member; without MEMBER to the one with most of the log
#[derive(Debug, Args)]
struct Move {
    /// Name, number or id of the new leader
    member: Option<String>,
}

#[derive(Debug, Serialize)]
struct LeaderObject {
    leader: u64,
}

impl Leader {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let Verb::Move(Move { member }) = self.verb;
        // A node that is cut off may not know the member by its name.
        context.client.find_quorum().await;
        let id = match member {
            None => None,
            Some(text) => match voter(context, &text).await {
                Ok(id) => Some(id),
                Err(exit) => return exit,
            },
        };
        let roster = names::look_up(context).await;
        match member::change(context, MemberChange::Lead { id }, &roster).await {
            Ok(leader) => {
                let sentence = format!("{} leads", names::node(&roster, leader));
                member::report(context, &LeaderObject { leader }, &sentence)
            }
            Err(exit) => exit,
        }
    }
}

/// Returns the id of the node that `text` means, unless it is known to be a learner.
async fn voter(context: &Context, text: &str) -> Result<u64, Exit> {
    match Named::find(context, text).await? {
        Named::Listed(member) if member.learner => {
            let message = format!("not changed: {} is a learner, which cannot lead", names::member(&member));
            Err(context.fail(Exit::NotApplied, "refused", message))
        }
        named => named.node(context),
    }
}
