//! Options that select flows.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kv_client::flows::{FlowFilter, FlowStatus};
use rpc_core::runtime::Runtime;

use crate::cli::io::input::{any_duration, milliseconds};

/// Options that select flows. All that are given must hold.
#[derive(Clone, Debug, Args)]
pub(super) struct Selection {
    /// Only flows of this kind
    #[arg(long, value_name = "KIND", value_parser = NonEmptyStringValueParser::new())]
    kind: Option<String>,
    /// Only flows in this state: waiting, running, sleeping, undoing, stuck, done, undone or abandoned. May be
    /// given several times
    #[arg(long = "state", value_name = "STATE")]
    states: Vec<FlowStatus>,
    /// Only flows that were started longer ago than this, as in 30m, 12h or 7d
    #[arg(long, value_name = "TIME", value_parser = any_duration)]
    older_than: Option<Duration>,
    /// Only flows that were started in this time until now
    #[arg(long, value_name = "TIME", value_parser = any_duration)]
    newer_than: Option<Duration>,
    /// Only flows with this text in their id, result, error or reason
    // Every flow contains the empty text, which an unset variable gives.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    text: Option<String>,
}

impl Selection {
    /// Returns whether no option is given.
    pub(super) fn is_empty(&self) -> bool {
        let Self { kind, states, older_than, newer_than, text } = self;
        kind.is_none() && states.is_empty() && older_than.is_none() && newer_than.is_none() && text.is_none()
    }

    /// Returns the filter for these options at present.
    pub(super) fn filter(self, runtime: &Runtime) -> FlowFilter {
        let before = |age| runtime.wall_ms().saturating_sub(milliseconds(age));
        FlowFilter {
            states: self.states.into_iter().collect(),
            kind: self.kind,
            since_ms: self.newer_than.map(before),
            until_ms: self.older_than.map(before),
            text: self.text,
        }
    }
}
