//! Quotas by prefix, as `status` and `du` show them.

use std::cmp::Reverse;
use std::time::Duration;

use kv_client::api::{KvNodeClient, QuotaStatus};
use kv_client::{size, terminal};

use super::context::Context;
use super::nodes;

/// Use in percent above which a line is a warning. The alert `KvQuotaAlmostFull` has the same limit.
const WARNING_PERCENT: u64 = 80;

/// Returns the quotas of a node; `None` if it does not answer.
pub(crate) async fn ask(
    context: &Context,
    node: Option<&str>,
    timeout: Duration,
) -> Option<Vec<QuotaStatus>> {
    let deadline = context.runtime.now() + timeout;
    let address = nodes::address(&context.client, &context.runtime, node?, deadline).await.ok()?;
    let reply = KvNodeClient::new(context.remote(address)).quotas().deadline(deadline).once().await;
    Some(reply.ok()?.quotas)
}

/// Returns a line for each of the `count_max` fullest quotas, and one that counts the others.
pub(crate) fn lines(quotas: &[QuotaStatus], count_max: usize) -> Vec<String> {
    let mut fullest: Vec<_> = quotas.iter().collect();
    fullest.sort_by_key(|quota| Reverse(percent(quota)));
    let mut lines: Vec<_> = fullest.into_iter().take(count_max).map(line).collect();
    if quotas.len() > count_max {
        lines.push(format!(
            "quotas not shown: {} (see `du --limit {}`)",
            quotas.len() - count_max,
            quotas.len()
        ));
    }
    lines
}

fn line(quota: &QuotaStatus) -> String {
    let mut parts = Vec::new();
    parts.extend(quota.keys_max.map(|max| format!("{} of {max} keys", quota.keys)));
    parts.extend(quota.bytes_max.map(|max| format!("{} of {}", size::text(quota.bytes), size::text(max))));
    let percent = percent(quota);
    let warning = if percent > WARNING_PERCENT { "WARNING: " } else { "" };
    let prefix = terminal::line(quota.prefix.as_bytes());
    format!("{warning}quota \"{prefix}\" is {percent}% full: {}", parts.join(", "))
}

/// Returns the use of the fuller limit. A limit of 0 is always full.
fn percent(quota: &QuotaStatus) -> u64 {
    let share = |used: u64, max: Option<u64>| {
        max.map_or(0, |max| used.saturating_mul(100).checked_div(max).unwrap_or(100))
    };
    share(quota.keys, quota.keys_max).max(share(quota.bytes, quota.bytes_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_quotas_come_first_and_warn() {
        let quota = |prefix: &str, keys_max, bytes_max| QuotaStatus {
            prefix: prefix.to_owned(),
            keys: 3,
            keys_max,
            bytes: 512,
            bytes_max,
        };
        let quotas =
            [quota("a/", Some(300), None), quota("", Some(30), Some(1_024)), quota("c/", Some(0), None)];
        assert_eq!(
            lines(&quotas, 2),
            [
                "WARNING: quota \"c/\" is 100% full: 3 of 0 keys",
                "quota \"\" is 50% full: 3 of 30 keys, 512 B of 1.0 KiB",
                "quotas not shown: 1 (see `du --limit 3`)"
            ]
        );
    }
}
