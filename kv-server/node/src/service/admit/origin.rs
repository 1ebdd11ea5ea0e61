//! Way on which a request has come: over UDP, or from the HTTP port in this process. A write also has a name.

use std::net::{Ipv4Addr, SocketAddr};

use kv_client_protocol::api::ADDRESS;
use rpc_core::rpc::Ctx;
use rpc_core::runtime::Instant;
use rpc_core::security::Identity;

pub(crate) use crate::replica::proposal::WriteId;
use crate::types::{Error, RequestContext};

/// Sender of a request.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// Call over UDP.
    Call(&'a Ctx),
    /// Client of the HTTP server, which waits until `deadline`.
    Local {
        /// Its client.
        context: &'a RequestContext,
        /// End of that client's time.
        deadline: Instant,
    },
}

impl Origin<'_> {
    /// Returns the time at which the sender stops waiting.
    pub(crate) fn deadline(self) -> Instant {
        match self {
            Self::Call(ctx) => ctx.deadline,
            Self::Local { deadline, .. } => deadline,
        }
    }

    /// Returns the address of the connection on which the request has come.
    pub(crate) fn address(self) -> SocketAddr {
        match self {
            Self::Call(ctx) => ctx.address,
            Self::Local { context, .. } => context.address.unwrap_or(PORT_ITSELF),
        }
    }

    /// Returns the address of the client for which the request is made. A program with the cluster's key may name it.
    pub(crate) fn client_address(self) -> SocketAddr {
        let named = match self {
            Self::Call(ctx) if !self.is_direct() => ctx.extra(ADDRESS),
            _ => None,
        };
        named.and_then(|text| str::from_utf8(text).ok()?.parse().ok()).unwrap_or_else(|| self.address())
    }

    /// Returns whether the request comes with the key of a user. Such a client cannot speak for others.
    pub(crate) fn is_direct(self) -> bool {
        matches!(self, Self::Call(ctx) if matches!(ctx.identity, Identity::Node(_)))
    }
}

impl<'a> From<&'a Ctx> for Origin<'a> {
    fn from(ctx: &'a Ctx) -> Self {
        Self::Call(ctx)
    }
}

/// Source of the id of a write. It is asked after the admission, so that the HTTP server's writes that wait there hold no
/// place in a session.
pub(crate) trait WriteIdSource: Sync {
    /// Returns the id for an attempt that begins now.
    fn id(&self) -> Result<WriteId, Error>;
}

impl WriteIdSource for WriteId {
    fn id(&self) -> Result<WriteId, Error> {
        Ok(*self)
    }
}

/// Address in logs for work of the HTTP server itself, which has no connection.
const PORT_ITSELF: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
