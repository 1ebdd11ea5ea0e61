//! `fault`

pub(super) mod active;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use kv_client::api::{MemberFault, MemberFaultsRequest, Status};
use kv_client::shell::ALLOW_FAULTS;
use kv_client::survey::{Link, Survey};
use rpc_core::driver::fault::{Direction, LinkPolicy};
use serde::Serialize;

use self::active::{ActiveFault, Answers};
use super::member::{self, named::Named};
use super::status::roster;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::{names, nodes};
use crate::cli::io::input;
use crate::cli::io::output::note;

/// Cut or disturb the links between members, to see what a partition does
///
/// The nodes must run with --enable-faults. Clients still reach all of them. A MEMBER is a name, a number, an id, or `leader`.
#[derive(Debug, Args)]
pub(crate) struct Fault {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Cut one member off from all others
    Isolate {
        /// Member to cut off
        member: String,
        /// Begin when a client sends this member a write. A leader then has that write in its log, and cannot commit it
        #[arg(long)]
        at_next_write: bool,
        #[command(flatten)]
        end: End,
    },
    /// Cut the links between groups of members, as in `split 1,2 3`
    Split {
        /// Members, separated by commas. Those that no group names form one more
        #[arg(value_name = "GROUP", required = true)]
        groups: Vec<String>,
        #[command(flatten)]
        end: End,
    },
    /// Drop all that one member sends to another
    Cut {
        /// Member that sends
        from: String,
        /// Member that receives nothing from it
        to: String,
        #[command(flatten)]
        end: End,
    },
    /// Lose a share of the packets, in each direction
    Loss {
        /// Share, as in 20%
        #[arg(value_parser = millionths)]
        percent: u32,
        /// Only on the links of this member
        member: Option<String>,
        #[command(flatten)]
        end: End,
    },
    /// Delay the packets, in each direction
    Delay {
        /// Delay, as in 50ms; at most 10s
        #[arg(value_parser = microseconds)]
        delay: u32,
        /// Only on the links of this member
        member: Option<String>,
        #[command(flatten)]
        end: End,
    },
    /// List the faults
    Show,
    /// End all faults
    Heal,
}

#[derive(Clone, Copy, Debug, Default, Args)]
struct End {
    /// End the fault after this time, as in 30s
    #[arg(long = "for", value_name = "TIME", value_parser = input::duration)]
    time: Option<Duration>,
}

/// One fault on any number of links.
#[derive(Default)]
struct Plan {
    links: Vec<Link>,
    policy: LinkPolicy,
    end: End,
    /// Node that applies the fault alone, from its next write on.
    trigger: Option<u64>,
}

/// Members that arguments can name.
struct Members<'a> {
    context: &'a Context,
    ids: BTreeSet<u64>,
    leader: Option<u64>,
}

#[derive(Serialize)]
struct FaultsObject<'a> {
    faults: &'a [ActiveFault],
    /// Members whose faults are neither known nor changed.
    silent: &'a [u64],
}

impl Fault {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.change(context).await.unwrap_or_else(|exit| exit)
    }

    async fn change(self, context: &Context) -> Result<Exit, Exit> {
        let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
        let asked = nodes::find(context, timeout).await;
        let statuses: Vec<&Status> = asked.iter().filter_map(|node| node.answer.as_ref().ok()).collect();
        let Some(newest) = statuses.iter().max_by_key(|status| (status.term, status.last_log)) else {
            return Err(context.fail(Exit::NotApplied, "unreachable", context.silence()));
        };
        let ids = newest.members.iter().map(|member| member.id).collect();
        let members = Members { context, ids, leader: Survey::new(statuses.clone()).describe().leader };
        let roster = roster::ask(context, &asked, timeout).await;

        let heal = matches!(self.verb, Verb::Heal);
        let plan = members.plan(self.verb).await?;
        if let Some(closed) =
            statuses.iter().find(|it| !it.faults_enabled && !plan.faults_at(it.id).is_empty())
        {
            let message = format!("not changed: {} {ALLOW_FAULTS}", names::node(&roster, closed.id));
            return Err(context.fail(Exit::NotApplied, "faults_disabled", message));
        }

        let request = |node| MemberFaultsRequest { heal, set: plan.faults_at(node) };
        let Answers { faults, nodes, refusal } = active::change(context, &asked, timeout, request).await;
        if let Some(refusal) = refusal {
            return Err(context.refused("cannot use the faults of all nodes", &refusal));
        }
        let silent: Vec<u64> = members.ids.difference(&nodes).copied().collect();
        let lines = active::lines(&faults, &roster);
        let text = if lines.is_empty() { "no faults".to_owned() } else { lines.join("\n") };
        let exit = member::report(context, &FaultsObject { faults: &faults, silent: &silent }, &text);
        for id in &silent {
            note(format_args!("{} did not answer, so its own faults are unknown", names::node(&roster, *id)));
        }

        let is_applied = |link: &Link| nodes.iter().any(|node| plan.direction_at(*node, *link).is_some());
        let is_complete = plan.links.iter().all(is_applied) && (!heal || silent.is_empty());
        Ok(if is_complete { exit } else { Exit::Unknown })
    }
}

impl Members<'_> {
    async fn plan(&self, verb: Verb) -> Result<Plan, Exit> {
        let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
        let plan = match verb {
            Verb::Show | Verb::Heal => return Ok(Plan::default()),
            Verb::Isolate { member, at_next_write, end } => {
                let id = self.find(&member).await?;
                let links = self.links(|link| link.from == id || link.to == id);
                Plan { links, policy: cut, end, trigger: at_next_write.then_some(id) }
            }
            Verb::Split { groups, end } => {
                Plan { links: self.between(&groups).await?, policy: cut, end, trigger: None }
            }
            Verb::Cut { from, to, end } => {
                let named = Link { from: self.find(&from).await?, to: self.find(&to).await? };
                Plan { links: self.links(|link| *link == named), policy: cut, end, trigger: None }
            }
            Verb::Loss { percent, member, end } => {
                let policy = LinkPolicy { loss: percent, ..LinkPolicy::default() };
                Plan { links: self.around(member).await?, policy, end, trigger: None }
            }
            Verb::Delay { delay, member, end } => {
                let policy = LinkPolicy { delay_min_us: delay, delay_max_us: delay, ..LinkPolicy::default() };
                Plan { links: self.around(member).await?, policy, end, trigger: None }
            }
        };
        if plan.links.is_empty() {
            return Err(self.misuse("that names no link between two members"));
        }
        Ok(plan)
    }

    async fn between(&self, groups: &[String]) -> Result<Vec<Link>, Exit> {
        let mut group_of = BTreeMap::new();
        for (number, group) in groups.iter().enumerate() {
            for member in group.split(',') {
                if group_of.insert(self.find(member.trim()).await?, number).is_some_and(|it| it != number) {
                    return Err(self.misuse("a member is in two groups"));
                }
            }
        }
        Ok(self.links(|link| group_of.get(&link.from) != group_of.get(&link.to)))
    }

    async fn around(&self, member: Option<String>) -> Result<Vec<Link>, Exit> {
        let Some(member) = member else { return Ok(self.links(|_| true)) };
        let id = self.find(&member).await?;
        Ok(self.links(|link| link.from == id || link.to == id))
    }

    fn links(&self, is_meant: impl Fn(&Link) -> bool) -> Vec<Link> {
        let all = self.ids.iter().flat_map(|&from| self.ids.iter().map(move |&to| Link { from, to }));
        all.filter(|link| link.from != link.to && is_meant(link)).collect()
    }

    async fn find(&self, text: &str) -> Result<u64, Exit> {
        let context = self.context;
        if text == "leader" {
            let message = "not changed: no node has a leader".to_owned();
            return self.leader.ok_or_else(|| context.fail(Exit::NotApplied, "no_quorum", message));
        }
        let id = Named::find(context, text).await?.node(context)?;
        if !self.ids.contains(&id) {
            return Err(context.fail(Exit::NotFound, "unknown_member", format!("node {id} is not a member")));
        }
        Ok(id)
    }

    fn misuse(&self, reason: &str) -> Exit {
        self.context.fail(Exit::Usage, "usage", format!("not changed: {reason}"))
    }
}

impl Plan {
    fn faults_at(&self, node: u64) -> Vec<MemberFault> {
        let fault = |link: &Link| {
            Some(MemberFault {
                node: if link.from == node { link.to } else { link.from },
                direction: self.direction_at(node, *link)?,
                policy: self.policy,
                left_ms: self.end.time.map(input::milliseconds),
                at_next_write: self.trigger.is_some(),
            })
        };
        self.links.iter().filter_map(fault).collect()
    }

    /// Returns how `node` takes part in the fault of a link. Both ends apply a cut, so that it outlasts the restart of one. Loss
    /// and delay would add up.
    fn direction_at(&self, node: u64, link: Link) -> Option<Direction> {
        if self.trigger.is_some_and(|trigger| trigger != node) {
            None
        } else if link.from == node {
            Some(Direction::Outgoing)
        } else {
            (link.to == node && self.policy.cut).then_some(Direction::Incoming)
        }
    }
}

fn millionths(text: &str) -> anyhow::Result<u32> {
    let percent = text.trim().trim_end_matches('%').parse::<f64>().ok();
    let percent = percent.filter(|it| (0.001..=100.0).contains(it)).context("must be 0.001% to 100%")?;
    Ok((percent * 10_000.0).round() as u32)
}

fn microseconds(text: &str) -> anyhow::Result<u32> {
    let delay = input::duration(text)?;
    ensure!((Duration::from_millis(1)..=DELAY_MAX).contains(&delay), "must be 1ms to 10s");
    Ok(delay.as_micros() as u32)
}

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
/// A node holds the delayed packets in its memory.
const DELAY_MAX: Duration = Duration::from_secs(10);
