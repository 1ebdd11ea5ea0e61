//! Requests about users and roles, and the login of those who have a password.

use bytes::Bytes;
use kv_client::api::{
    Access, AuthAnswer, AuthChange, AuthChanged, AuthError, AuthQuestion, Credentials, KeyRange, Permission,
};
use kv_server_node::types::Error;

use super::call::{identity, recent};
use super::message::permission::Type;
use super::message::{
    self, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, Done, Empty, GrantPermissionRequest,
    GrantRoleRequest, NameRequest, PermissionsResponse, RevokePermissionRequest, RevokeRoleRequest,
    RoleRequest, RolesResponse, UserAddRequest, UserPasswordRequest, UsersResponse,
};
use super::wire::convert::{key_range, known};
use super::wire::fault::{Code, Fault};
use crate::request::gateway::Gateway;

/// Returns a token to a client with a password. The token of this port is the password of every name, and then also
/// the token.
pub(crate) async fn authenticate(
    gateway: &Gateway,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Fault> {
    let (guard, AuthenticateRequest { name, password }) = (&gateway.site.plain_guard, request);
    let token = if guard.is_token(&password) {
        password
    } else {
        match gateway.node.authenticate(gateway.context(), Credentials { name, password }).await {
            Ok(answer) => answer.token,
            // Clients that are told that authentication is off go on without the token of the port.
            Err(Error::Auth { error: AuthError::NotEnabled, .. }) if guard.has_token() => {
                return Err(AuthError::Failed.into());
            }
            Err(refusal) => return Err(refusal.into()),
        }
    };
    Ok(AuthenticateResponse { header: Some(recent(gateway).await?), token })
}

/// Returns whether requests need a token.
pub(crate) async fn status(gateway: &Gateway, _: Empty) -> Result<AuthStatusResponse, Fault> {
    let header = Some(recent(gateway).await?);
    let has_token = gateway.site.plain_guard.has_token();
    match gateway.auth(AuthQuestion::Status).await? {
        AuthAnswer::Status { enabled, revision } => {
            Ok(AuthStatusResponse { header, enabled: enabled || has_token, auth_revision: revision })
        }
        _ => Err(foreign()),
    }
}

/// Turns authentication on.
pub(crate) async fn enable(gateway: &Gateway, _: Empty) -> Result<Done, Fault> {
    change(gateway, AuthChange::Enable).await
}

/// Turns authentication off.
pub(crate) async fn disable(gateway: &Gateway, _: Empty) -> Result<Done, Fault> {
    change(gateway, AuthChange::Disable).await
}

/// Adds a user.
pub(crate) async fn add_user(gateway: &Gateway, request: UserAddRequest) -> Result<Done, Fault> {
    let UserAddRequest { name, password, options } = request;
    // Scripts give an empty password to a user with a certificate. No client of etcd logs in with one.
    let has_password = !password.is_empty() && !options.is_some_and(|options| options.no_password);
    change(gateway, AuthChange::AddUser { name, password: has_password.then_some(password) }).await
}

/// Returns the roles of a user.
pub(crate) async fn user(
    gateway: &Gateway,
    NameRequest { name }: NameRequest,
) -> Result<RolesResponse, Fault> {
    let roles = names(gateway, AuthQuestion::User(name)).await?;
    Ok(RolesResponse { header: Some(recent(gateway).await?), roles })
}

/// Returns the names of all users.
pub(crate) async fn users(gateway: &Gateway, _: Empty) -> Result<UsersResponse, Fault> {
    let users = names(gateway, AuthQuestion::Users).await?;
    Ok(UsersResponse { header: Some(recent(gateway).await?), users })
}

/// Removes a user.
pub(crate) async fn delete_user(gateway: &Gateway, request: NameRequest) -> Result<Done, Fault> {
    change(gateway, AuthChange::DeleteUser(request.name)).await
}

/// Changes the password of a user.
pub(crate) async fn change_password(
    gateway: &Gateway,
    UserPasswordRequest { name, password }: UserPasswordRequest,
) -> Result<Done, Fault> {
    change(gateway, AuthChange::ChangePassword { name, password }).await
}

/// Gives a role to a user.
pub(crate) async fn grant_role(
    gateway: &Gateway,
    GrantRoleRequest { user, role }: GrantRoleRequest,
) -> Result<Done, Fault> {
    change(gateway, AuthChange::GrantRole { user, role }).await
}

/// Takes a role from a user.
pub(crate) async fn revoke_role(
    gateway: &Gateway,
    RevokeRoleRequest { name: user, role }: RevokeRoleRequest,
) -> Result<Done, Fault> {
    change(gateway, AuthChange::RevokeRole { user, role }).await
}

/// Adds a role.
pub(crate) async fn add_role(gateway: &Gateway, request: NameRequest) -> Result<Done, Fault> {
    change(gateway, AuthChange::AddRole(request.name)).await
}

/// Returns the permissions of a role.
pub(crate) async fn role(gateway: &Gateway, request: RoleRequest) -> Result<PermissionsResponse, Fault> {
    let AuthAnswer::Permissions(permissions) = gateway.auth(AuthQuestion::Role(request.role)).await? else {
        return Err(foreign());
    };
    let perm = permissions.into_iter().map(listed).collect();
    Ok(PermissionsResponse { header: Some(recent(gateway).await?), perm })
}

/// Returns the names of all roles.
pub(crate) async fn roles(gateway: &Gateway, _: Empty) -> Result<RolesResponse, Fault> {
    let roles = names(gateway, AuthQuestion::Roles).await?;
    Ok(RolesResponse { header: Some(recent(gateway).await?), roles })
}

/// Removes a role.
pub(crate) async fn delete_role(gateway: &Gateway, request: RoleRequest) -> Result<Done, Fault> {
    change(gateway, AuthChange::DeleteRole(request.role)).await
}

/// Gives a permission to a role.
pub(crate) async fn grant_permission(
    gateway: &Gateway,
    GrantPermissionRequest { name: role, perm }: GrantPermissionRequest,
) -> Result<Done, Fault> {
    let permission = perm.ok_or_else(|| Fault::invalid("etcdserver: permission not given"))?;
    let message::Permission { perm_type, key, range_end } = permission;
    let access = match known(perm_type)? {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };
    let permission = Permission { keys: key_range(key, range_end)?, access };
    change(gateway, AuthChange::GrantPermission { role, permission }).await
}

/// Takes a permission from a role.
pub(crate) async fn revoke_permission(
    gateway: &Gateway,
    RevokePermissionRequest { role, key, range_end }: RevokePermissionRequest,
) -> Result<Done, Fault> {
    change(gateway, AuthChange::RevokePermission { role, keys: key_range(key, range_end)? }).await
}

async fn change(gateway: &Gateway, change: AuthChange) -> Result<Done, Fault> {
    let identity = identity(gateway).await?;
    if let Some(error) = lookup_of_empty_name(&change) {
        return Err(error.into());
    }
    match gateway.change_auth(change).await? {
        AuthChanged::Done { revision } => Ok(Done { header: identity.header(revision) }),
        AuthChanged::Refused(error) => Err(error.into()),
    }
}

/// Returns etcd's error if a change refers to a user or role without a name. etcd calls a name empty only when it is
/// added. Otherwise it looks the name up, and finds nothing.
fn lookup_of_empty_name(change: &AuthChange) -> Option<AuthError> {
    match change {
        AuthChange::DeleteUser(user)
        | AuthChange::ChangePassword { name: user, .. }
        | AuthChange::GrantRole { user, .. }
        | AuthChange::RevokeRole { user, .. }
            if user.is_empty() =>
        {
            Some(AuthError::UserNotFound)
        }
        AuthChange::DeleteRole(role)
        | AuthChange::GrantRole { role, .. }
        | AuthChange::GrantPermission { role, .. }
        | AuthChange::RevokePermission { role, .. }
            if role.is_empty() =>
        {
            Some(AuthError::RoleNotFound)
        }
        AuthChange::RevokeRole { role, .. } if role.is_empty() => Some(AuthError::RoleNotGranted),
        _ => None,
    }
}

async fn names(gateway: &Gateway, question: AuthQuestion) -> Result<Vec<String>, Fault> {
    match gateway.auth(question).await? {
        AuthAnswer::Names(names) => Ok(names),
        _ => Err(foreign()),
    }
}

fn foreign() -> Fault {
    Fault::new(Code::Internal, "the answer of the node does not belong to the request")
}

/// Converts a permission to etcd's form, in which a single key has no end.
fn listed(Permission { keys, access }: Permission) -> message::Permission {
    let perm_type = match access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::ReadWrite => Type::Readwrite,
    };
    let is_single = keys == KeyRange::of_key(keys.from.clone());
    let range_end = match keys.to {
        Some(_) if is_single => Bytes::new(),
        Some(to) => to,
        None => Bytes::from_static(&[0]),
    };
    message::Permission { perm_type: perm_type.into(), key: keys.from, range_end }
}
