//! UDP port for members only and without a key, as a node has it that runs as etcd. It must be no way around the users
//! and certificates of the HTTP port.

pub(crate) mod sample;

use std::collections::BTreeMap;

use kv_client::api::{
    self, Access, AuthChange, Credentials, FollowOrder, KvStandbyClient, ROOT, SourceConfig, SourceKind,
};
use kv_server::server::{MembersOnly, ServerConfig};
use kv_server_cluster::standby::source::{Pair, SourceError};
use rpc_core::rpc::Never;
use rpc_core::rpc::describe::Description;
use rpc_core::security::Security;

use crate::peer_port::sample::sample;
use crate::support::cluster::{Cluster, DEADLINE, address, key, on_cluster};
use crate::support::users::{add, change, enable};

/// Methods that anyone may call. They change nothing, and show no stored key, value or user.
const OPEN: [&str; 13] = [
    "kv.backup_status",
    "kv.follow_status",
    "kv.health_local",
    "kv.http_address",
    "kv.key_use",
    "kv.learners",
    "kv.reaches_quorum",
    "kv.roster",
    "kv.status",
    "kv.trace",
    "kv.trace_splits",
    "kv.user_keys",
    "kv.version",
];
/// Services of the transport and of consensus. Only a key protects the latter.
const OPEN_SERVICES: [&str; 2] = ["rpc.", "raft."];

/// Gives node 1 a key `secret` and users, of which only `admin` has the role root, and closes its port.
async fn protect(cluster: &Cluster) {
    let client = cluster.library();
    client.put("secret", "v").await.committed().unwrap();
    add(&client, "reader", "", Access::Read).await;
    add(&client, "admin", "", Access::Read).await;
    enable(&client).await;
    change(&client, AuthChange::GrantRole { user: "admin".to_owned(), role: ROOT.to_owned() }).await;
    close_port(cluster, false).await;
}

/// Restarts node 1 with a UDP port for members only.
async fn close_port(cluster: &Cluster, is_http_guarded: bool) {
    let configure = |config: &mut ServerConfig| {
        config.service.members_only = MembersOnly::Always;
        config.service.is_http_guarded = is_http_guarded;
    };
    cluster.restart_with(1, configure).await;
    cluster.leader(&[1]).await;
}

/// Gives an order to a node, with a name and a password if there are any. Returns the text of a refusal.
async fn order(
    cluster: &Cluster,
    node: u64,
    order: FollowOrder,
    login: Option<(&str, &str)>,
) -> Result<(), String> {
    let mut call = KvStandbyClient::new(cluster.client.remote(address(node))).follow_order(order);
    if let Some((name, password)) = login {
        call = Credentials { name: name.to_owned(), password: password.to_owned() }.add_to(call);
    }
    call.timeout(DEADLINE).await.map(drop).map_err(|error| format!("{error:?}"))
}

/// Returns the order to follow node 1.
fn start(login: Option<(&str, &str)>) -> FollowOrder {
    let mut source = SourceConfig::new(SourceKind::Cluster, vec![address(1).to_string()]);
    source.user = login.map(|(name, _)| name.to_owned());
    source.password = login.map(|(_, password)| password.to_owned());
    FollowOrder::Start { source: Box::new(source), replace: false }
}

#[test]
fn each_method_refuses_a_stranger_unless_it_is_listed_as_open() {
    on_cluster(1, 1, async |cluster: Cluster| {
        protect(&cluster).await;
        // The usual client of these tests has the label of a member.
        let (_, stranger) = cluster.connect(9_001, Security::insecure());
        let remote = stranger.remote(address(1));
        let mut errors = BTreeMap::new();
        macro_rules! call {
            ($($client:ident: $($method:ident)*;)*) => {$($(
                let error = api::$client::new(remote.clone()).$method(sample()).await.err();
                errors.insert(concat!("kv.", stringify!($method)), format!("{error:?}"));
            )*)*};
        }
        call! {
            KvClient: open_session close_session write commit commit_with increment increment_with resolve;
            KvClient: get read range versions history space changes changes_part watch audit wait ttl_events;
            KvClient: renew leases lease_keys;
            KvAuthClient: auth auth_change authenticate;
            KvNodeClient: connections faults member_faults;
            KvClusterClient: member_change roster_change sessions end_sessions snapshot_part;
            KvSizeClient: resize take_place;
            KvBackupClient: past_keys;
            KvStandbyClient: follow_order follow_inspect;
        }
        errors.insert(
            "kv.snapshot",
            format!("{:?}", api::KvClusterClient::new(remote.clone()).snapshot().await.err()),
        );
        let asked = api::KvNodeClient::new(remote.clone()).last_minute().await;
        errors.insert("kv.last_minute", format!("{:?}", asked.err()));
        let asked = api::KvNodeClient::new(remote.clone()).quotas().await;
        errors.insert("kv.quotas", format!("{:?}", asked.err()));
        let asked = remote.call::<_, (), SourceError>("source.ask", &(sample::<Pair>(), "Head")).await;
        errors.insert("source.ask", format!("{asked:?}"));
        let question = (1_u128, BTreeMap::from([("Key", 1_u128)]));
        let asked = remote.call::<_, (), api::KvError>("standby.ask", &question).await;
        errors.insert("standby.ask", format!("{asked:?}"));

        let registry = remote.call::<_, Description, Never>("rpc.describe", &()).await.unwrap();
        let mut names: Vec<&str> = registry.methods.iter().map(|method| method.name.as_str()).collect();
        names.retain(|name| !OPEN.contains(name) && !OPEN_SERVICES.iter().any(|it| name.starts_with(it)));
        assert_eq!(names, errors.keys().copied().collect::<Vec<_>>(), "call each new method above");
        errors.retain(|_, error| !error.contains("for members only") && !error.contains("the role root"));
        assert!(errors.is_empty(), "{errors:#?}");
    });
}

#[test]
fn only_root_gives_orders_to_a_cluster_with_users_or_follows_it() {
    on_cluster(2, 1, async |cluster: Cluster| {
        protect(&cluster).await;
        let standby = cluster.other_site(&[4]).await;
        standby.leader(&[4]).await;
        for (login, reason) in [
            (None, "the role root"),
            (Some(("reader", "reader's")), "permission denied"),
            (Some(("admin", "wrong")), "authentication failed"),
        ] {
            let ordered = order(&cluster, 1, FollowOrder::Unfence, login).await.unwrap_err();
            let followed = order(&cluster, 4, start(login), None).await.unwrap_err();
            assert!(ordered.contains(reason) && followed.contains(reason), "{ordered}, {followed}");
        }

        let admin = Some(("admin", "admin's"));
        order(&cluster, 1, FollowOrder::Unfence, admin).await.unwrap();
        order(&cluster, 4, start(admin), None).await.unwrap();
        assert_eq!(standby.get(4, "secret").await, Some(key("v")));
    });
}

#[test]
fn without_users_follow_is_as_open_as_the_http_port() {
    on_cluster(3, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        cluster.other_site(&[4]).await.leader(&[4]).await;
        close_port(&cluster, false).await;
        order(&cluster, 1, FollowOrder::Unfence, None).await.unwrap();

        close_port(&cluster, true).await;
        for login in [None, Some((ROOT, "any"))] {
            let ordered = order(&cluster, 1, FollowOrder::Unfence, login).await.unwrap_err();
            let followed = order(&cluster, 4, start(login), None).await.unwrap_err();
            assert!(ordered.contains("keygen") && followed.contains("keygen"), "{ordered}, {followed}");
        }
    });
}
