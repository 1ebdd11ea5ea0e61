//! Users and roles of etcd. Only a snapshot has the hashes of their passwords.

use std::fs::File;
use std::io::{self, Write};

use kv_etcd_file::Reader;
use kv_server_cluster::standby::source::{Access, SourceError};

use super::Etcd;
use super::channel::{Channel, LARGE_TIMEOUT, check_header};
use super::connection::{Failure, STATUS, UNIMPLEMENTED};
use crate::etcd::message::{
    AuthStatusResponse, Empty, RolesResponse, SnapshotResponse, StatusResponse, UsersResponse,
};

/// Returns a number that changes with users, roles and the setting of authentication. etcd 3.4 has none.
pub(super) async fn version(etcd: &Etcd, channel: &Channel) -> Result<Option<u64>, SourceError> {
    let status: AuthStatusResponse = match channel.call("etcdserverpb.Auth/AuthStatus", &Empty {}).await {
        Err(Failure::Status { code: UNIMPLEMENTED, .. }) => return Ok(None),
        answer => answer?,
    };
    check_header(etcd.pair, status.header)?;
    Ok(Some(version_of(status.auth_revision, status.enabled)))
}

fn version_of(auth_revision: u64, is_on: bool) -> u64 {
    auth_revision.wrapping_mul(2) | u64::from(is_on)
}

/// Returns whether a release of etcd checks no rights during an alarm. Before 3.6, the code that refuses writes takes the
/// place of the code that checks them.
fn is_open_when_fenced(release: &str) -> bool {
    let mut numbers = release.split('.').map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) < (3, 6),
        _ => true,
    }
}

/// Reads users and roles.
pub(super) async fn read(etcd: &Etcd, channel: &Channel) -> Result<Access, SourceError> {
    // These requests pass through the log, so the snapshot after them has all earlier changes.
    let users: UsersResponse = channel.call("etcdserverpb.Auth/UserList", &Empty {}).await?;
    let roles: RolesResponse = channel.call("etcdserverpb.Auth/RoleList", &Empty {}).await?;
    check_header(etcd.pair, users.header)?;
    let status: StatusResponse = channel.call(STATUS, &Empty {}).await?;
    let is_open_when_fenced = is_open_when_fenced(&status.version);
    if users.users.is_empty() && roles.roles.is_empty() {
        return Ok(Access::Etcd {
            is_on: false,
            roles: Vec::new(),
            users: Vec::new(),
            version: None,
            is_open_when_fenced,
        });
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
    let found = etcd.runtime.on_thread("etcd users", move || access_in(file, is_open_when_fenced)).await;
    found.unwrap_or_else(|| Err(io::Error::other("no thread can be started"))).map_err(failed)
}

fn access_in(file: File, is_open_when_fenced: bool) -> io::Result<Access> {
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
    let is_on = reader.has_auth()?;
    let version = Some(version_of(reader.auth_revision()?, is_on));
    Ok(Access::Etcd { is_on, roles, users, version, is_open_when_fenced })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_etcd_3_6_and_later_is_trusted_behind_the_fence() {
        assert!(["3.4.16", "3.5.21", "", "main"].into_iter().all(is_open_when_fenced));
        assert!(!["3.6.0-rc.1", "3.7.5", "3.10.0", "4.0.0"].into_iter().any(is_open_when_fenced));
    }
}
