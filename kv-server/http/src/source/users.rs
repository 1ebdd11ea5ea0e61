//! Users and roles of etcd. Only a snapshot has the hashes of their passwords.

use std::fs::File;
use std::io::{self, Write};

use kv_etcd_file::Reader;
use kv_port::source::{Access, SourceError};
use tokio::sync::oneshot;

use super::Etcd;
use super::channel::{Channel, LARGE_TIMEOUT, check_header};
use super::connection::{Failure, UNIMPLEMENTED};
use crate::etcd::message::{AuthStatusResponse, Empty, RolesResponse, SnapshotResponse, UsersResponse};

/// Returns a number that changes with users, roles and the setting of authentication. etcd 3.4 has none.
pub(super) async fn version(etcd: &Etcd, channel: &Channel) -> Result<Option<u64>, SourceError> {
    let status: AuthStatusResponse = match channel.call("etcdserverpb.Auth/AuthStatus", &Empty {}).await {
        Err(Failure::Status { code: UNIMPLEMENTED, .. }) => return Ok(None),
        answer => answer?,
    };
    check_header(etcd.pair, status.header)?;
    Ok(Some(status.auth_revision.wrapping_mul(2) | u64::from(status.enabled)))
}

/// Reads users and roles.
pub(super) async fn read(etcd: &Etcd, channel: &Channel) -> Result<Access, SourceError> {
    // These requests pass through the log, so the snapshot after them has all earlier changes.
    let users: UsersResponse = channel.call("etcdserverpb.Auth/UserList", &Empty {}).await?;
    let roles: RolesResponse = channel.call("etcdserverpb.Auth/RoleList", &Empty {}).await?;
    check_header(etcd.pair, users.header)?;
    if users.users.is_empty() && roles.roles.is_empty() {
        return Ok(Access::Etcd { is_on: false, roles: Vec::new(), users: Vec::new() });
    }

    let failed = |error: io::Error| {
        SourceError::Refused(format!("its snapshot, which has the users, cannot be used: {error}"))
    };
    let mut file = tempfile::tempfile_in(&etcd.folder).map_err(failed)?;
    let connection = channel.for_stream().await?;
    let mut parts = channel
        .within(LARGE_TIMEOUT, connection.send("etcdserverpb.Maintenance/Snapshot", &Empty {}))
        .await?;
    while let Some(SnapshotResponse { blob, .. }) = channel.within(LARGE_TIMEOUT, parts.next()).await? {
        file.write_all(&blob).map_err(failed)?;
    }
    // Its checksum covers the whole file.
    let (sender, found) = oneshot::channel();
    etcd.runtime.spawn_thread("etcd users", async move { drop(sender.send(access_in(file))) });
    found.await.map_err(io::Error::other).flatten().map_err(failed)
}

fn access_in(file: File) -> io::Result<Access> {
    let mut reader = Reader::open(file)?;
    let mut roles = Vec::new();
    reader.roles(&mut |role| {
        roles.push(role);
        Ok(())
    })?;
    let mut users = Vec::new();
    reader.users(&mut |user| {
        users.push(user);
        Ok(())
    })?;
    Ok(Access::Etcd { is_on: reader.has_auth()?, roles, users })
}
