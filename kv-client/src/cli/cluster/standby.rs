//! `follow`

mod inspect;
mod login;
mod report;
mod source;
mod switch;

use std::time::Duration;

use clap::{Args, Subcommand};
use kv_client::Refusal;
use kv_client::api::{Credentials, Denial, FollowOrder, FollowPhase, FollowStatus, KvError, KvStandbyClient};
use rpc_core::rpc::{Call, CallError, CallOutcome, Code};
use serde::de::DeserializeOwned;

use self::login::LoginArgs;
pub(crate) use self::report::{StandbyObject, lines};
use self::source::SourceArgs;
use self::switch::Switch;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::{nodes, question};
use crate::cli::io::output::note;

/// Follow a running etcd or another cluster, and switch over from it
///
/// This cluster copies its source, and then applies each revision under the same number. It serves reads and watches,
/// and takes writes after the switch. The nodes do the work, so every command may be interrupted and typed again.
#[derive(Debug, Args)]
pub(crate) struct Follow {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    login: LoginArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List whatever a source has that would not fit into this cluster
    Check(SourceArgs),
    /// Check a source and follow it; or set new addresses and secrets for the present one, and end a halt
    Start(Start),
    /// Show the source, the lag and the step of a switch
    Status,
    /// Compare all keys with those of the source, with their revisions, versions and leases
    Verify,
    /// Fence the source, catch up, verify, and take writes from then on
    Switch(Switch),
    /// Let this cluster take writes again, because the standby that has fenced it is lost for good
    Unfence {
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Start {
    #[command(flatten)]
    source: SourceArgs,
    /// Give up the keys, leases and users that this cluster has
    #[arg(long)]
    replace: bool,
    /// Do not ask before --replace
    #[arg(long, requires = "replace")]
    yes: bool,
    /// Do not wait until this cluster has caught up
    #[arg(long)]
    no_wait: bool,
}

impl Follow {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let login = match self.login.read() {
            Ok(login) => login,
            Err(exit) => return exit,
        };

        let preferred = nodes::best_endpoint(context).await;
        let mut nodes = Nodes { context, login, preferred, order_count: 0 };
        let done = match self.command {
            Command::Check(source) => inspect::check(&mut nodes, source).await,
            Command::Start(start) => start.run(&mut nodes).await,
            Command::Status => show_status(&mut nodes).await,
            Command::Verify => inspect::verify(&mut nodes).await,
            Command::Switch(switch) => switch.run(&mut nodes).await,
            Command::Unfence { yes } => unfence(&mut nodes, yes).await,
        };
        done.err().unwrap_or(Exit::Done)
    }
}

impl Start {
    async fn run(self, nodes: &mut Nodes<'_>) -> Result<(), Exit> {
        let context = nodes.context;
        let source = self.source.read()?;
        context.set_unfinished("nothing was changed".to_owned());
        inspect::require_fit(nodes, &source).await?;
        if self.replace && !self.yes {
            let asked =
                format!("Replace all keys, leases and users of the cluster at {}?", context.endpoints());
            question::confirm(context, &asked, "--yes").await?;
        }
        let order = FollowOrder::Start { source: Box::new(source), replace: self.replace };
        context.set_unfinished(format!("the nodes go on by themselves: `{}`", context.line("follow status")));
        let mut status = nodes.order(order, "nothing was changed").await?;
        let mut progress = report::Progress::new(context);
        while !self.no_wait
            && let Some(following) = &status.following
            && !matches!(following.phase, FollowPhase::Halted(_))
            && !report::has_caught_up(following)
        {
            progress.tell(&status);
            status = nodes.next_status().await?;
        }
        report::print(context, &status)
    }
}

async fn show_status(nodes: &mut Nodes<'_>) -> Result<(), Exit> {
    let status = nodes.status().await?;
    report::print(nodes.context, &status)
}

async fn unfence(nodes: &mut Nodes<'_>, yes: bool) -> Result<(), Exit> {
    let status = nodes.status().await?;
    if status.fenced_for.is_none() && !nodes.context.quiet {
        note("this cluster does not seem to be fenced");
        if status.switched.is_some_and(|switched| switched.was_forced) {
            note("if it still tries to fence the old site of its forced switch, this ends those attempts");
        }
    }
    if !yes {
        if !nodes.context.quiet {
            note(
                "if the standby has switched over, or ever does, two clusters take writes and a lock can have two holders",
            );
        }
        question::confirm(nodes.context, "Is the standby stopped for good?", "--yes").await?;
    }
    let status = nodes.order(FollowOrder::Unfence, "the fence stays").await?;
    report::print(nodes.context, &status)
}

/// Requests to the nodes of this cluster. They stay with one while it answers.
struct Nodes<'a> {
    context: &'a Context,
    login: Option<Credentials>,
    /// Index of the endpoint that is asked first.
    preferred: usize,
    /// Highest number of orders that a node has reported.
    order_count: u64,
}

/// Request without an answer.
struct Failed {
    refusal: Refusal,
    /// An attempt may have had an effect.
    is_doubtful: bool,
}

impl Nodes<'_> {
    /// Gives an order. `otherwise` says what it means if that is refused.
    async fn order(&mut self, order: FollowOrder, otherwise: &str) -> Result<FollowStatus, Exit> {
        match self.ask(ORDER_TIMEOUT, |node| node.follow_order(order.clone())).await {
            Ok(status) => {
                self.order_count = self.order_count.max(status.order_count);
                Ok(status)
            }
            Err(Failed { refusal, is_doubtful: true }) if !refusal.is_final() => {
                let why = self.context.explain(&refusal);
                let message =
                    format!("the order may have been committed ({why}). It is safe to type it again");
                Err(self.context.fail(Exit::Unknown, "unknown", message))
            }
            Err(Failed { refusal, .. }) => Err(self.context.refused(otherwise, &refusal)),
        }
    }

    /// Returns a state that is not older than the orders so far.
    async fn status(&mut self) -> Result<FollowStatus, Exit> {
        loop {
            let asked = self.ask(STATUS_TIMEOUT, |node| node.follow_status(true)).await;
            let status =
                asked.map_err(|failed| self.context.refused("the state is not known", &failed.refusal))?;
            if status.order_count >= self.order_count {
                return Ok(status);
            }
            self.move_on();
            self.context.runtime.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the state after a short pause.
    async fn next_status(&mut self) -> Result<FollowStatus, Exit> {
        self.context.runtime.sleep(POLL_INTERVAL).await;
        self.status().await
    }

    /// Asks one node after the other, each for at most `timeout`, until one answers or refuses for good.
    async fn ask<T: DeserializeOwned + Send + 'static>(
        &mut self,
        timeout: Duration,
        call: impl Fn(&KvStandbyClient) -> Call<T, KvError>,
    ) -> Result<T, Failed> {
        let Context { client, runtime, .. } = self.context;
        // An election must not end a switch.
        let patience = if self.context.is_answered() { PATIENCE } else { client.timeout() };
        let deadline = runtime.now() + patience;
        let mut is_doubtful = false;
        let mut refused = None;
        loop {
            for _ in client.endpoints() {
                let name = client.endpoints()[self.preferred].as_str();
                let silence = match nodes::address(client, runtime, name, runtime.now() + STATUS_TIMEOUT)
                    .await
                {
                    Ok(address) => {
                        match self.with_login(call(&client.service(address))).timeout(timeout).once().await {
                            Ok(answer) => return Ok(answer),
                            Err(error) => {
                                is_doubtful |= match &error {
                                    CallError::Method(error) => !error.is_definite(),
                                    CallError::Rpc(error) => error.outcome != CallOutcome::NotExecuted,
                                };
                                refusal_of(name, error)
                            }
                        }
                    }
                    Err(why) => Refusal::Unreachable { detail: format!("{name}: {why:#}") },
                };
                if silence.is_final() {
                    return Err(Failed { refusal: silence, is_doubtful });
                }
                // The refusal of one node is more useful than the silence of another.
                if refused.is_none() || matches!(silence, Refusal::Node(_)) {
                    refused = Some(silence);
                }
                self.move_on();
            }
            if let Some(refusal) = refused.take_if(|_| runtime.now() >= deadline) {
                return Err(Failed { refusal, is_doubtful });
            }
            runtime.sleep(POLL_INTERVAL).await;
        }
    }

    fn with_login<T>(&self, call: Call<T, KvError>) -> Call<T, KvError> {
        match &self.login {
            Some(login) => login.add_to(call),
            None => call,
        }
    }

    fn move_on(&mut self) {
        self.preferred = (self.preferred + 1) % self.context.client.endpoints().len();
    }
}

fn refusal_of(name: &str, error: CallError<KvError>) -> Refusal {
    let denied = |reason: &str| KvError::Denied { reason: reason.to_owned() }.into();
    match error {
        CallError::Method(error) => error.into(),
        CallError::Rpc(error) if error.code == Code::MethodNotFound => denied(Denial::NO_METHOD),
        CallError::Rpc(error) if error.code == Code::Unauthorized => denied(Denial::UNKNOWN_KEY),
        CallError::Rpc(error) => Refusal::Unreachable { detail: format!("{name}: {error}") },
    }
}

/// Time that a node has for an order. It may have to try each address of the source.
const ORDER_TIMEOUT: Duration = Duration::from_secs(30);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a request is repeated once any node has answered.
const PATIENCE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
