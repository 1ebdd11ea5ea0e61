//! Paths in a data directory, apart from those of the storage itself (docs/reference/data-directory.md).

pub use raft_node::disk::real::names::{
    AWAITS_RESTORE, BALLAST, FILES, LOCK, LOST_AND_FOUND, MOVING, UNFINISHED, aside, aside_number, is_storage,
};

/// Directory that has etcd's data, and that scripts delete or replace.
pub const MEMBER: &str = "member";
/// Database of etcd, or a placeholder.
pub const DATABASE: &str = "member/snap/db";
/// Write-ahead log of etcd, unless it has `--wal-dir`.
pub const WAL: &str = "member/wal";
/// Mark of the node. Its name is also a warning to people who look into `member/`.
pub const MARK: &str = "member/DATA-IS-IN-THE-PARENT-FOLDER";
/// Record of the [`MARK`].
pub const MARK_RECORD: &str = "MEMBER-MARK";
/// Record of a takeover. While it exists, `member/` is not set aside with the data.
pub const TAKEOVER_RECORD: &str = "ETCD-TAKEOVER";
/// Tag of a restored `member/` that was imported. Any script that restores again removes it.
pub const IMPORT_TAG: &str = "member/snap/TAKEN-OVER";
/// Record of `--force-new-cluster`.
pub const FORCE_RECORD: &str = "FORCE-NEW-CLUSTER";
/// Order of `kv-server start-over`, until the running node has taken it.
pub const START_OVER: &str = "START-OVER";
/// File that keeps etcd out. etcd 3.4 to 3.7 take it for the directory of their former proxy mode, and exit before they open
/// anything. So `member/` can stay as it is, and deleting it does not lift the fence.
pub const FENCE: &str = "proxy";
/// File in a set-aside directory whose data no operator has given up.
pub const UNASKED: &str = "SET-ASIDE-BY-NODE";
/// Record in a set-aside directory whose data the node has given up because of damage.
pub const REBUILD_RECORD: &str = "REBUILD";
/// File of a node that takes plain traffic from its peers.
pub const PLAIN_PEERS: &str = "PLAIN-PEERS";
/// Key of a cluster that runs as `etcd`.
pub const CLUSTER_KEY: &str = "kv-cluster.key";
/// Directory with self-signed certificates.
const FIXTURES: &str = "fixtures";
/// Certificate of `--auto-tls`.
pub const SELF_SIGNED_CERTIFICATE: &str = "fixtures/client/cert.pem";
/// Key of that certificate.
pub const SELF_SIGNED_KEY: &str = "fixtures/client/key.pem";

/// Extension of a file that is being written.
pub(super) const TEMPORARY: &str = "new";

/// Returns whether a name may stay in a directory that is restored.
pub(super) fn is_bystander(name: &str) -> bool {
    let kept = [
        LOST_AND_FOUND,
        LOCK,
        AWAITS_RESTORE,
        START_OVER,
        FORCE_RECORD,
        FENCE,
        PLAIN_PEERS,
        CLUSTER_KEY,
        FIXTURES,
    ];
    let records = [
        MARK_RECORD,
        TAKEOVER_RECORD,
        FORCE_RECORD,
        FENCE,
        PLAIN_PEERS,
        UNFINISHED,
        AWAITS_RESTORE,
        START_OVER,
    ];
    let is_leftover =
        name.split_once('.').is_some_and(|(stem, end)| end == TEMPORARY && records.contains(&stem));
    // Releases before format level 10 moved damaged data there.
    let is_damaged = name == "damaged" || name.starts_with("damaged-");
    kept.contains(&name) || is_damaged || is_leftover || aside_number(name).is_some()
}

/// Returns the path of `name` in `dir`, which is empty for the data directory itself.
pub fn inside(dir: &str, name: &str) -> String {
    if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") }
}
