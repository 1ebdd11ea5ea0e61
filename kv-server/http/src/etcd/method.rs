//! Methods of etcd's API, in one table.

/// Declares [`Method`] from the rows of the table.
macro_rules! methods {
    ($($name:ident: $grpc:literal, $json:literal, $body:ident, $work:ident, $callers:ident;)*) => {
        /// Method that the port serves.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method {
            $($name,)*
        }

        impl Method {
            /// Paths of gRPC with their methods, in the order of the variants.
            pub(super) const ALL: &[(&str, Self)] = &[$(($grpc, Self::$name),)*];

            /// Paths of JSON without `/v3/`, in the same order.
            pub(crate) const JSON_PATHS: &[&str] = &[$($json,)*];

            /// Returns the method with this path of gRPC.
            pub(super) fn of_grpc(path: &str) -> Option<Self> {
                match path {
                    $($grpc => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Returns the method with this path of JSON, without `/v3/`.
            pub(super) fn of_json(path: &str) -> Option<Self> {
                match path {
                    $($json => Some(Self::$name),)*
                    _ => None,
                }
            }

            pub(super) fn body(self) -> Body {
                match self {
                    $(Self::$name => Body::$body,)*
                }
            }

            pub(super) fn work(self) -> Work {
                match self {
                    $(Self::$name => Work::$work,)*
                }
            }

            pub(super) fn callers(self) -> Callers {
                match self {
                    $(Self::$name => Callers::$callers,)*
                }
            }
        }
    };
}

methods! {
    Range: "/etcdserverpb.KV/Range", "kv/range", Single, Short, Users;
    RangeStream: "/etcdserverpb.KV/RangeStream", "kv/rangestream", Single, Short, Users;
    Put: "/etcdserverpb.KV/Put", "kv/put", Single, Short, Users;
    DeleteRange: "/etcdserverpb.KV/DeleteRange", "kv/deleterange", Single, Short, Users;
    Txn: "/etcdserverpb.KV/Txn", "kv/txn", Single, Short, Users;
    Compact: "/etcdserverpb.KV/Compact", "kv/compaction", Single, Short, Users;
    Watch: "/etcdserverpb.Watch/Watch", "watch", Stream, Long, Users;
    LeaseGrant: "/etcdserverpb.Lease/LeaseGrant", "lease/grant", Single, Short, Users;
    LeaseRevoke: "/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", Single, Short, Users;
    LeaseKeepAlive: "/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", Stream, Long, Users;
    LeaseTimeToLive: "/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", Single, Short, Users;
    LeaseLeases: "/etcdserverpb.Lease/LeaseLeases", "lease/leases", Single, Short, Users;
    MemberList: "/etcdserverpb.Cluster/MemberList", "cluster/member/list", Single, Short, BeforeLogin;
    MemberAdd: "/etcdserverpb.Cluster/MemberAdd", "cluster/member/add", Single, Short, Users;
    MemberRemove: "/etcdserverpb.Cluster/MemberRemove", "cluster/member/remove", Single, Short, Users;
    MemberUpdate: "/etcdserverpb.Cluster/MemberUpdate", "cluster/member/update", Single, Short, Users;
    MemberPromote: "/etcdserverpb.Cluster/MemberPromote", "cluster/member/promote", Single, Short, Users;
    Status: "/etcdserverpb.Maintenance/Status", "maintenance/status", Single, Short, Admitted;
    Alarm: "/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", Single, Short, Users;
    Defragment: "/etcdserverpb.Maintenance/Defragment", "maintenance/defragment", Single, Short, Users;
    Hash: "/etcdserverpb.Maintenance/Hash", "maintenance/hash", Single, Short, Users;
    HashKv: "/etcdserverpb.Maintenance/HashKV", "maintenance/hashkv", Single, Short, Users;
    Snapshot: "/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", Stream, Short, Users;
    MoveLeader: "/etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership", Single, Short, Users;
    Authenticate: "/etcdserverpb.Auth/Authenticate", "auth/authenticate", Single, Short, BeforeLogin;
    AuthStatus: "/etcdserverpb.Auth/AuthStatus", "auth/status", Single, Short, Users;
    AuthEnable: "/etcdserverpb.Auth/AuthEnable", "auth/enable", Single, Short, Users;
    AuthDisable: "/etcdserverpb.Auth/AuthDisable", "auth/disable", Single, Short, Users;
    UserAdd: "/etcdserverpb.Auth/UserAdd", "auth/user/add", Single, Short, Users;
    UserGet: "/etcdserverpb.Auth/UserGet", "auth/user/get", Single, Short, Users;
    UserList: "/etcdserverpb.Auth/UserList", "auth/user/list", Single, Short, Users;
    UserDelete: "/etcdserverpb.Auth/UserDelete", "auth/user/delete", Single, Short, Users;
    UserChangePassword: "/etcdserverpb.Auth/UserChangePassword", "auth/user/changepw", Single, Short, Users;
    UserGrantRole: "/etcdserverpb.Auth/UserGrantRole", "auth/user/grant", Single, Short, Users;
    UserRevokeRole: "/etcdserverpb.Auth/UserRevokeRole", "auth/user/revoke", Single, Short, Users;
    RoleAdd: "/etcdserverpb.Auth/RoleAdd", "auth/role/add", Single, Short, Users;
    RoleGet: "/etcdserverpb.Auth/RoleGet", "auth/role/get", Single, Short, Users;
    RoleList: "/etcdserverpb.Auth/RoleList", "auth/role/list", Single, Short, Users;
    RoleDelete: "/etcdserverpb.Auth/RoleDelete", "auth/role/delete", Single, Short, Users;
    RoleGrantPermission: "/etcdserverpb.Auth/RoleGrantPermission", "auth/role/grant", Single, Short, Users;
    RoleRevokePermission: "/etcdserverpb.Auth/RoleRevokePermission", "auth/role/revoke", Single, Short, Users;
    Lock: "/v3lockpb.Lock/Lock", "lock/lock", Single, Long, Users;
    Unlock: "/v3lockpb.Lock/Unlock", "lock/unlock", Single, Short, Users;
    Campaign: "/v3electionpb.Election/Campaign", "election/campaign", Single, Long, Users;
    Proclaim: "/v3electionpb.Election/Proclaim", "election/proclaim", Single, Short, Users;
    ElectionLeader: "/v3electionpb.Election/Leader", "election/leader", Single, Short, Users;
    Observe: "/v3electionpb.Election/Observe", "election/observe", Stream, Long, Users;
    Resign: "/v3electionpb.Election/Resign", "election/resign", Single, Short, Users;
    HealthCheck: "/grpc.health.v1.Health/Check", "health/check", Single, Short, Everyone;
    HealthWatch: "/grpc.health.v1.Health/Watch", "health/watch", Stream, Long, Everyone;
}

/// Way in which the body of a request is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Body {
    /// It is one message, which is received before the request is served.
    Single,
    /// The method reads the messages itself, and may answer before the body ends.
    Stream,
}

/// Duration of the work, which decides the share of the budget that a request is charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Short,
    /// It may take for ever.
    Long,
}

/// Clients that the port lets call a method. The node then checks the rights of users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Callers {
    /// All, even without the token or a certificate of the port.
    Everyone,
    /// As `Admitted`, and also those that have yet to log in for the port's token. Patroni lists the members then.
    BeforeLogin,
    /// Those that the port's token or certificates let in. As in etcd, they need no user.
    Admitted,
    /// Users, if the store requires them.
    Users,
}
