//! Methods of etcd's API, in one table.

/// Declares [`Method`] from the rows of the table.
macro_rules! methods {
    ($($name:ident: $grpc:literal, $json:literal, $body:ident, $work:ident, $callers:ident, $serving:ident;)*) => {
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

            pub(super) fn serving(self) -> Serving {
                match self {
                    $(Self::$name => Serving::$serving,)*
                }
            }
        }
    };
}

methods! {
    Range: "/etcdserverpb.KV/Range", "kv/range", Single, Short, Users, Once;
    RangeStream: "/etcdserverpb.KV/RangeStream", "kv/rangestream", Single, Short, Users, Once;
    Put: "/etcdserverpb.KV/Put", "kv/put", Single, Short, Users, Once;
    DeleteRange: "/etcdserverpb.KV/DeleteRange", "kv/deleterange", Single, Short, Users, Once;
    Txn: "/etcdserverpb.KV/Txn", "kv/txn", Single, Short, Users, Once;
    Compact: "/etcdserverpb.KV/Compact", "kv/compaction", Single, Short, Users, Once;
    Watch: "/etcdserverpb.Watch/Watch", "watch", Stream, Long, Users, Once;
    LeaseGrant: "/etcdserverpb.Lease/LeaseGrant", "lease/grant", Single, Short, Users, Once;
    LeaseRevoke: "/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", Single, Short, Users, Once;
    LeaseKeepAlive: "/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", Stream, Long, Users, Once;
    LeaseTimeToLive: "/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", Single, Short, Users, Repeatable;
    LeaseLeases: "/etcdserverpb.Lease/LeaseLeases", "lease/leases", Single, Short, Users, Repeatable;
    MemberList: "/etcdserverpb.Cluster/MemberList", "cluster/member/list", Single, Short, BeforeLogin, Repeatable;
    MemberAdd: "/etcdserverpb.Cluster/MemberAdd", "cluster/member/add", Single, Short, Users, Once;
    MemberRemove: "/etcdserverpb.Cluster/MemberRemove", "cluster/member/remove", Single, Short, Users, Once;
    MemberUpdate: "/etcdserverpb.Cluster/MemberUpdate", "cluster/member/update", Single, Short, Users, Once;
    MemberPromote: "/etcdserverpb.Cluster/MemberPromote", "cluster/member/promote", Single, Short, Users, Once;
    Status: "/etcdserverpb.Maintenance/Status", "maintenance/status", Single, Short, Admitted, Repeatable;
    Alarm: "/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", Single, Short, Users, Once;
    Defragment: "/etcdserverpb.Maintenance/Defragment", "maintenance/defragment", Single, Short, Users, Once;
    Hash: "/etcdserverpb.Maintenance/Hash", "maintenance/hash", Single, Short, Users, Repeatable;
    HashKv: "/etcdserverpb.Maintenance/HashKV", "maintenance/hashkv", Single, Short, Users, Repeatable;
    Snapshot: "/etcdserverpb.Maintenance/Snapshot", "maintenance/snapshot", Stream, Short, Users, Once;
    MoveLeader: "/etcdserverpb.Maintenance/MoveLeader", "maintenance/transfer-leadership", Single, Short, Users, Once;
    Authenticate: "/etcdserverpb.Auth/Authenticate", "auth/authenticate", Single, Short, BeforeLogin, Once;
    AuthStatus: "/etcdserverpb.Auth/AuthStatus", "auth/status", Single, Short, Users, Repeatable;
    AuthEnable: "/etcdserverpb.Auth/AuthEnable", "auth/enable", Single, Short, Users, Once;
    AuthDisable: "/etcdserverpb.Auth/AuthDisable", "auth/disable", Single, Short, Users, Once;
    UserAdd: "/etcdserverpb.Auth/UserAdd", "auth/user/add", Single, Short, Users, Once;
    UserGet: "/etcdserverpb.Auth/UserGet", "auth/user/get", Single, Short, Users, Repeatable;
    UserList: "/etcdserverpb.Auth/UserList", "auth/user/list", Single, Short, Users, Repeatable;
    UserDelete: "/etcdserverpb.Auth/UserDelete", "auth/user/delete", Single, Short, Users, Once;
    UserChangePassword: "/etcdserverpb.Auth/UserChangePassword", "auth/user/changepw", Single, Short, Users, Once;
    UserGrantRole: "/etcdserverpb.Auth/UserGrantRole", "auth/user/grant", Single, Short, Users, Once;
    UserRevokeRole: "/etcdserverpb.Auth/UserRevokeRole", "auth/user/revoke", Single, Short, Users, Once;
    RoleAdd: "/etcdserverpb.Auth/RoleAdd", "auth/role/add", Single, Short, Users, Once;
    RoleGet: "/etcdserverpb.Auth/RoleGet", "auth/role/get", Single, Short, Users, Repeatable;
    RoleList: "/etcdserverpb.Auth/RoleList", "auth/role/list", Single, Short, Users, Repeatable;
    RoleDelete: "/etcdserverpb.Auth/RoleDelete", "auth/role/delete", Single, Short, Users, Once;
    RoleGrantPermission: "/etcdserverpb.Auth/RoleGrantPermission", "auth/role/grant", Single, Short, Users, Once;
    RoleRevokePermission: "/etcdserverpb.Auth/RoleRevokePermission", "auth/role/revoke", Single, Short, Users, Once;
    Lock: "/v3lockpb.Lock/Lock", "lock/lock", Single, Long, Users, Once;
    Unlock: "/v3lockpb.Lock/Unlock", "lock/unlock", Single, Short, Users, Once;
    Campaign: "/v3electionpb.Election/Campaign", "election/campaign", Single, Long, Users, Once;
    Proclaim: "/v3electionpb.Election/Proclaim", "election/proclaim", Single, Short, Users, Once;
    ElectionLeader: "/v3electionpb.Election/Leader", "election/leader", Single, Short, Users, Repeatable;
    Observe: "/v3electionpb.Election/Observe", "election/observe", Stream, Long, Users, Once;
    Resign: "/v3electionpb.Election/Resign", "election/resign", Single, Short, Users, Once;
    HealthCheck: "/grpc.health.v1.Health/Check", "health/check", Single, Short, Everyone, Repeatable;
    HealthWatch: "/grpc.health.v1.Health/Watch", "health/watch", Stream, Long, Everyone, Once;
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

/// Treatment of an answer for which there is no memory. The router may drop it, and serve the request again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Serving {
    /// The request changes nothing, and has one answer.
    Repeatable,
    /// The answer is small, or the method waits for memory before it reads each part.
    Once,
}
