//! Settings of the service.

use std::sync::Arc;
use std::time::Duration;

use rpc_core::driver::usage::Usage;
use rpc_core::runtime::Runtime;

use super::admit::members_only::MembersOnly;
use super::admit::slow_log;
use super::users::tokens::TokenTtl;
use crate::audit::AuditLog;
use crate::memory::Shares;
use crate::replica::quotas::PrefixQuota;

/// Settings for the requests of clients.
#[derive(Clone)]
pub struct ServiceConfig {
    /// Maximum number of requests that are served at the same time. Further ones are refused as busy before any work.
    /// Default: 16,384.
    pub requests_max: usize,
    /// Rule by which the UDP port refuses clients, except for the state of the node.
    pub members_only: MembersOnly,
    /// The HTTP server demands a certificate or a token.
    pub is_http_guarded: bool,
    /// URL at which clients reach the HTTP server. Other nodes ask for it.
    pub http_url: Option<String>,
    /// Life of the tokens that this node makes. Default: a day after the last use.
    pub token_ttl: TokenTtl,
    /// Time above which a read or write is logged. Default: 500 ms.
    pub slow_request: Duration,
    /// Log of changes and denied requests.
    pub audit: Option<Arc<dyn AuditLog>>,
    /// Size in bytes of all keys and values above which the alarm NOSPACE is raised.
    pub quota: Option<u64>,
    /// Limits of the keys below prefixes.
    pub prefix_quotas: Vec<PrefixQuota>,
    /// Division of the node's memory. Default: no budget.
    pub memory: Option<Shares>,
    /// Runtime that serves requests, apart from consensus. Default: the node's own.
    pub workers: Option<Runtime>,
    /// Reads the processor time and memory of the process, for the status and as the backstop of the memory budget. A
    /// simulation has none, because it must not depend on the machine.
    pub usage: Option<fn() -> Option<Usage>>,
}

impl Default for ServiceConfig {
    fn default() -> Self {
        Self {
            requests_max: 16_384,
            members_only: MembersOnly::default(),
            is_http_guarded: false,
            http_url: None,
            token_ttl: TokenTtl::default(),
            slow_request: slow_log::THRESHOLD_DEFAULT,
            audit: None,
            quota: None,
            prefix_quotas: Vec::new(),
            memory: None,
            workers: None,
            usage: None,
        }
    }
}
