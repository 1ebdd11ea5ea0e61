//! Certificate policies (RFC 5280, 6.1). Any policy is acceptable here, so they only matter if a chain requires one.
//! For the same reason, the lowest level of the RFC's policy tree is all that needs to be kept.

use std::collections::BTreeSet;

use der::oid::db::rfc5280;

use crate::certificate::Certificate;
use crate::extensions::Oid;

/// Returns whether a path keeps its own policy constraints. It begins with the leaf, and omits the listed certificate.
pub(crate) fn hold(path: &[&Certificate]) -> bool {
    let any = Oid::new(rfc5280::ANY_POLICY);
    let mut valid = BTreeSet::from([&any]);
    let mut require_policy = Countdown::default();
    let mut inhibit_mapping = Countdown::default();
    let mut inhibit_any = Countdown::default();

    for (height, certificate) in path.iter().enumerate().rev() {
        let own = &certificate.extensions;
        let is_leaf = height == 0;
        // An authority that certifies its own next key does not count as a step.
        let is_step = is_leaf || certificate.subject != certificate.issuer;

        let inherited = std::mem::take(&mut valid);
        let named = own.policies.iter().filter(|policy| **policy != any);
        valid.extend(named.filter(|policy| inherited.contains(policy) || inherited.contains(&any)));
        if own.policies.contains(&any) && !(is_step && inhibit_any.applies()) {
            valid.extend(inherited);
        }

        if !is_leaf {
            if own.policy_mappings.iter().any(|mapping| mapping.from == any || mapping.to == any) {
                return false;
            }
            let mapped: Vec<_> = own.policy_mappings.iter().filter(|it| valid.contains(&it.from)).collect();
            for mapping in &mapped {
                valid.remove(&mapping.from);
            }
            if !inhibit_mapping.applies() {
                valid.extend(mapped.iter().map(|mapping| &mapping.to));
            }
        }

        require_policy.advance(is_step, own.require_policy);
        inhibit_mapping.advance(is_step, own.inhibit_mapping);
        inhibit_any.advance(is_step, own.inhibit_any_policy);
    }
    !(require_policy.applies() && valid.is_empty())
}

/// Number of certificates until a rule applies. `None` while no certificate has set the rule.
#[derive(Default)]
struct Countdown(Option<u32>);

impl Countdown {
    fn applies(&self) -> bool {
        self.0 == Some(0)
    }

    /// Passes one certificate, whose `limit` can only bring the rule closer.
    fn advance(&mut self, is_step: bool, limit: Option<u32>) {
        let left = self.0.map(|left| left.saturating_sub(u32::from(is_step)));
        self.0 = left.into_iter().chain(limit).min();
    }
}
