//! Writes an export of the state as a snapshot file.

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;

use kv_etcd_file::{KeyValue, Lease, Role, User, UserOptions, Writer};
use kv_server_machine::auth;
use kv_server_machine::record::export::{AuthRows, Exported};
use raft_node::mvcc::Export;

use super::{password, permission};

/// Writes the file in `dir`, and returns it at its beginning. It has no name, so it is gone when it is closed.
/// Blocks on the disk, and ends early once `is_wanted` returns false.
pub(crate) async fn write(
    mut export: Export,
    dir: &Path,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> io::Result<File> {
    let mut writer = Writer::new(tempfile::tempfile_in(dir)?);
    let mut auth_rows = AuthRows::default();
    while let Some(rows) = export.load_rows().await? {
        if !is_wanted() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        for row in rows {
            match Exported::decode(row)? {
                Exported::Key { key, version, value } => writer.key(&KeyValue {
                    key: key.into(),
                    create_revision: version.created.cast_signed(),
                    mod_revision: version.revision.cast_signed(),
                    version: version.number.cast_signed(),
                    value: value.into(),
                    lease: version.tag.cast_signed(),
                })?,
                Exported::Lease { id, ttl_ms } => {
                    writer.lease(Lease { id: id.cast_signed(), ttl: ttl_ms.div_ceil(1_000).cast_signed() });
                }
                Exported::Auth(row) => auth_rows.add(row),
                Exported::Other => {}
            }
        }
    }
    let revision = export.revision();
    drop(export);
    add_users(&mut writer, &auth_rows)?;
    add_roles(&mut writer, &auth_rows)?;
    // The secret itself stays here, so that the file is not enough to make a token.
    let settings = auth::settings(&auth_rows)?;
    writer.auth(!settings.secret.is_empty(), settings.revision);

    let mut file = tempfile::tempfile_in(dir)?;
    let mut buffered = BufWriter::with_capacity(BUFFER_SIZE, &mut file);
    writer.finish(revision, &mut buffered)?;
    buffered.flush()?;
    drop(buffered);
    file.rewind()?;
    Ok(file)
}

fn add_users(writer: &mut Writer, rows: &AuthRows) -> io::Result<()> {
    let mut unknown_to_etcd = 0;
    for name in auth::users(rows)? {
        let Some(stored) = auth::user(rows, &name)? else { continue };
        if stored.password.as_ref().is_some_and(|password| password.as_bcrypt().is_none()) {
            unknown_to_etcd += 1;
        }
        let mut options = UserOptions::default();
        options.no_password = stored.password.is_none();
        let mut user = User::default();
        user.name = name.into_bytes();
        user.password = stored.password.as_ref().map(password::encode).unwrap_or_default();
        user.roles = stored.roles.into_iter().map(String::into_bytes).collect();
        user.options = Some(options);
        user.public_key = stored.key.into();
        writer.user(&user);
    }
    if unknown_to_etcd > 0 {
        tracing::info!(
            users = unknown_to_etcd,
            "the snapshot has passwords that `kv-server restore` keeps, but that etcd cannot check"
        );
    }
    Ok(())
}

fn add_roles(writer: &mut Writer, rows: &AuthRows) -> io::Result<()> {
    for name in auth::roles(rows)? {
        let stored = auth::role(rows, &name)?.unwrap_or_default();
        let mut role = Role::default();
        role.name = name.into_bytes();
        role.permissions = stored.permissions.iter().filter_map(permission::encode).collect();
        writer.role(&role);
    }
    Ok(())
}

/// Number of bytes that are written to the file at once.
const BUFFER_SIZE: usize = 256 * 1024;
