//! `resolve TOKEN`

use clap::Args;
use kv_client::Token;
use kv_client::api::{Resolved, Unknowable};
use kv_client::json::WriteObject;

use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::output::print_json;
use crate::cli::io::token_file;
use crate::cli::{Exit, Format};

/// Settle a write whose outcome is unknown
///
/// Tells whether the write was committed. If it was not applied yet, it is rolled back and can never be
/// applied. The command exits with the write's code.
#[derive(Debug, Args)]
pub(crate) struct Resolve {
    /// Token of the write; the one in --token-file if omitted
    token: Option<Token>,
}

impl Resolve {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let token = match (self.token, &context.token_file) {
            (Some(token), _) => token,
            (None, Some(path)) => match token_file::load(path) {
                Ok(token) => token,
                Err(exit) => return exit,
            },
            (None, None) => {
                return Exit::Usage.because("no token: pass the one that was printed, or --token-file");
            }
        };
        let (reason, why) = match context.client.resolve(&token).await {
            Ok(Resolved::Settled(reply)) => return write::tell(&reply.into(), None, context),
            Ok(Resolved::Unknowable(why)) => {
                let reason = match why {
                    Unknowable::SessionExpired => "session_expired",
                    Unknowable::AnswerReceived => "answer_received",
                    Unknowable::ForeignCluster => "foreign_cluster",
                };
                (reason, format!("the outcome can no longer be known: {why}"))
            }
            Err(refusal) => (refusal.code(), format!("still unknown: {}", context.explain(&refusal))),
        };
        match context.format {
            Format::Json => {
                let printed = print_json(&WriteObject::unsettled(&token, reason, why));
                printed.err().unwrap_or(Exit::Unknown)
            }
            Format::Simple => Exit::Unknown.because(why),
        }
    }
}
