//! Id of a trace, and the flag `--trace`.

use anyhow::Context as _;
use clap::Args;

/// Flag of the commands whose requests can be traced.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct TraceFlag {
    /// Record the steps of this request on the nodes; `trace ID` shows them
    #[arg(long)]
    pub(crate) trace: bool,
}

/// Parses the output of [`trace_id_text`](kv_client::json::trace_id_text).
pub(crate) fn parse_id(text: &str) -> anyhow::Result<u128> {
    let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = is_hex.then(|| u128::from_str_radix(text, 16).ok()).flatten();
    id.context("a trace id is 32 hexadecimal digits")
}

#[cfg(test)]
mod tests {
    use kv_client::json::trace_id_text;

    use super::*;

    #[test]
    fn an_id_reads_back() {
        assert_eq!(parse_id(&trace_id_text(u128::MAX - 7)).unwrap(), u128::MAX - 7);
        for wrong in ["", "12", "+0000000000000000000000000000007", &"g".repeat(32)] {
            assert!(parse_id(wrong).is_err(), "{wrong}");
        }
    }
}
