//! `du [PREFIX]`

use std::ffi::OsString;

use clap::Args;
use kv_client::api::{SpaceReply, SpaceRequest, SpaceUse};
use kv_client::json::SpaceObject;
use kv_client::{size, terminal};

use crate::cli::common::context::Context;
use crate::cli::common::quotas;
use crate::cli::io::input;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Show which prefixes take the space, largest first
#[derive(Debug, Args)]
pub(crate) struct Du {
    /// Only keys that begin with PREFIX, grouped up to the next separator; all keys if omitted
    prefix: Option<OsString>,
    /// Show the N largest, up to 500
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = input::number(1..=u64::from(SpaceRequest::LIMIT_MAX)))]
    limit: u64,
    /// Character between the parts of a key, such as : or . [default: /]
    #[arg(long, value_name = "CHAR", value_parser = separator)]
    separator: Option<u8>,
}

pub(super) fn separator(text: &str) -> anyhow::Result<u8> {
    match text.as_bytes() {
        [byte] => Ok(*byte),
        _ => anyhow::bail!("must be one ASCII character"),
    }
}

impl Du {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let prefix = self.prefix.map(input::bytes).unwrap_or_default();
        let separator = self.separator.filter(|separator| *separator != b'/');
        let request = SpaceRequest { prefix, limit: self.limit as u32, separator };
        let reply = match context.client.space(request).await {
            Ok(reply) => reply,
            Err(refusal) => return context.refused("cannot count", &refusal),
        };
        let printed = match context.format {
            Format::Simple => print_line(&table(&reply, self.limit as usize)),
            Format::Json => print_json(&SpaceObject::new(&reply)),
        };
        printed.err().unwrap_or(Exit::Done)
    }
}

fn table(reply: &SpaceReply, quotas_max: usize) -> String {
    let mut lines = vec!["      KEYS       SIZE   VERSIONS    HISTORY  PREFIX".to_owned()];
    for child in &reply.children {
        lines.push(row(child.used, &terminal::field(&child.key)));
    }
    let mut total = format!("total at revision {}", reply.revision);
    if reply.omitted > 0 {
        total += &format!(", including {} not shown", reply.omitted);
    }
    lines.push(row(reply.total, &total));
    lines.extend(quotas::lines(&reply.quotas, quotas_max));
    lines.join("\n")
}

fn row(used: SpaceUse, name: &str) -> String {
    let SpaceUse { keys, bytes, history_versions, history_bytes } = used;
    format!(
        "{keys:>10} {:>10} {history_versions:>10} {:>10}  {name}",
        size::text(bytes),
        size::text(history_bytes)
    )
}

#[cfg(test)]
mod tests {
    use kv_client::api::SpaceChild;

    use super::*;

    #[test]
    fn a_key_cannot_add_lines_or_terminal_codes() {
        let used = SpaceUse { keys: 2, bytes: 1_536, ..SpaceUse::default() };
        let children = vec![SpaceChild { key: "a\n\x1b[2J/".into(), used }];
        let text = table(&SpaceReply { revision: 7, total: used, children, ..SpaceReply::default() }, 1);
        assert_eq!(text.lines().count(), 3);
        assert!(text.contains("1.5 KiB") && !text.contains('\x1b'), "{text}");
    }
}
