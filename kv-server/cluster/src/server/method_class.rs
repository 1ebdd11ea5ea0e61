//! Classes of methods. They decide which calls are still served when clients use all connections.

/// Kind of caller that a method is made for. It grants no rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MethodClass {
    /// Other nodes, including those of a standby.
    Member,
    /// Health checks and admin commands.
    Operator,
    /// The work of applications.
    Client,
}

impl MethodClass {
    /// Returns the class of a method by its full name. A test fails if a node serves one that has none.
    pub fn of(method: &str) -> Option<Self> {
        match method {
            // raft-node serves nothing to clients.
            _ if method.starts_with("raft.") => Some(Self::Member),
            "kv.take_place" | "source.ask" | "standby.ask" => Some(Self::Member),

            "kv.auth" | "kv.auth_change" | "kv.backup_status" | "kv.connections" | "kv.end_sessions"
            | "kv.faults" | "kv.follow_inspect" | "kv.follow_order" | "kv.follow_status"
            | "kv.health_local" | "kv.http_address" | "kv.key_use" | "kv.last_minute" | "kv.learners"
            | "kv.member_change" | "kv.member_faults" | "kv.quotas" | "kv.reaches_quorum" | "kv.resize"
            | "kv.roster" | "kv.roster_change" | "kv.sessions" | "kv.snapshot" | "kv.snapshot_part"
            | "kv.status" | "kv.trace" | "kv.trace_splits" | "kv.version" | "rpc.ping" => {
                Some(Self::Operator)
            }

            "kv.audit" | "kv.authenticate" | "kv.changes" | "kv.changes_part" | "kv.close_session"
            | "kv.commit" | "kv.commit_with" | "kv.get" | "kv.history" | "kv.increment"
            | "kv.increment_with" | "kv.lease_keys" | "kv.leases" | "kv.open_session" | "kv.past_keys"
            | "kv.range" | "kv.read" | "kv.renew" | "kv.resolve" | "kv.space" | "kv.ttl_events"
            | "kv.user_keys" | "kv.versions" | "kv.wait" | "kv.watch" | "kv.write" | "rpc.cddl"
            | "rpc.describe" | "rpc.method" => Some(Self::Client),

            _ => None,
        }
    }
}

/// Returns whether a method may use the connections that are kept for members and operators.
pub(super) fn is_vital(method: &str) -> bool {
    matches!(MethodClass::of(method), Some(MethodClass::Member | MethodClass::Operator))
}
