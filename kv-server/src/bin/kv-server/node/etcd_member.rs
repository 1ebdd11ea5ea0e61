//! Messages of a node that runs as `etcd`. Its operator has `etcdctl`.

/// Node that runs as `etcd`.
#[derive(Clone)]
pub(crate) struct EtcdMember {
    /// Command that adds this node to its cluster.
    pub(crate) adding: String,
}

impl EtcdMember {
    /// Returns how to replace this member, whose id may be known.
    pub(crate) fn replacement(&self, id: Option<u64>) -> String {
        // etcd's API has no id 0, and shows another one for that member.
        let id = id.filter(|id| *id > 0).map_or_else(|| "ID".to_owned(), |id| format!("{id:x}"));
        format!(
            "To replace it, type these commands at another member, and start it with an empty directory and \
             --initial-cluster-state existing:\n  etcdctl member remove {id}\n  {}",
            self.adding
        )
    }
}
