//! The members and this node's UDP socket, from etcd's names and peer URLs.
//!
//! etcd has names where a node has numbers. The founders of a cluster have the same `--initial-cluster`, so a
//! member's number is its position in that list, sorted by name. Later members have other lists, so their numbers
//! come from their names, and they are found by their addresses. Once there is data, the number in the folder counts,
//! because the list may have changed. After a takeover, the members in etcd's data take the place of that list.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;

use anyhow::{Context as _, bail};
use kv_etcd_file::folder::Member;
use kv_server_cluster::data_dir::EtcdMembership;
use ring::digest::{SHA256, digest};

use super::given::Given;
use super::url::{Listener, Url};
use crate::config::settings::ConfigError;
use crate::config::typed::NodeSettings;
use crate::config::values::MemberList;

const PORT_DEFAULT: u16 = 2380;
/// Default of `--initial-cluster`. As in etcd, it stands for this member alone, whatever its name is.
const CLUSTER_DEFAULT: &str = "default=http://localhost:2380";
/// Numbers of members that join later. Founders have lower ones.
const LATER_NUMBERS: Range<u64> = 100..1_000;

/// This node among the members.
pub(super) struct Peers {
    pub(super) id: u64,
    /// `HOST:PORT` of each member by its number, including this one.
    pub(super) members: BTreeMap<u64, String>,
    /// Peer URLs of this node. Empty if no flag names them and they would be a guess: the stored ones then stay.
    pub(super) advertised: Vec<Url>,
    pub(super) listen: SocketAddr,
    /// Socket that holds the port, if the system has chosen it.
    pub(super) reserved: Option<UdpSocket>,
    pub(super) is_joining: bool,
    /// The node has no data, neither its own nor etcd's.
    is_new: bool,
    /// The URL that it listens on, or the one that it advertises, has `https://`.
    pub(super) is_tls: bool,
    /// Peer URLs of all listed members.
    pub(super) urls: Vec<String>,
}

/// Member in `--initial-cluster`.
struct Listed {
    name: String,
    urls: Vec<Url>,
}

impl Peers {
    /// Reads the flags. `stored` is the number in the data folder, if there is one, and `membership` the node's among the members
    /// of an etcd that it takes over from.
    pub(super) fn new(
        given: &Given,
        name: &str,
        stored: Option<u64>,
        membership: Option<&EtcdMembership>,
    ) -> Result<Self, ConfigError> {
        // Without its import, the node must not found a cluster beside the one that has taken over.
        let is_joining = is_told_to_join(given)? || membership.is_some();
        let stored = stored.or_else(|| Some(membership?.number.unwrap_or_else(|| later_number(name))));
        let mut listed = given.parsed("initial-cluster", cluster)?.unwrap_or_default();
        if let Some(membership) = membership {
            let unusable =
                |problem| given.error("data-dir", &format!("{problem:#} (among the members of etcd)"));
            listed = inherited(membership, name).map_err(unusable)?;
        }
        if listed.len() > 1 && stored.is_none() && listed.iter().any(|member| member.urls[0].port == 0) {
            let problem =
                "must have a host and a port for each member: they talk UDP, which no Unix socket carries";
            return Err(given.error("initial-cluster", problem));
        }
        let position = listed.iter().position(|member| member.name == name);
        if position.is_none() && !listed.is_empty() && stored.is_none() {
            return Err(
                given.error("initial-cluster", &format!("must have this member, whose --name is `{name}`"))
            );
        }
        let urls = listed.iter().flat_map(|member| &member.urls).map(Url::to_string).collect();
        let own_entry = position.map(|position| listed.remove(position).urls);
        let advertised = given.parsed("initial-advertise-peer-urls", Url::parse_list)?;
        if let (Some(entry), Some(advertised), None) = (&own_entry, &advertised, stored)
            // Hosts may differ, because a name and its address are the same for etcd.
            && !advertised.iter().any(|url| url.port == entry[0].port)
        {
            let problem = format!("must be the URL of `{name}` in --initial-cluster, which is {}", entry[0]);
            return Err(given.error("initial-advertise-peer-urls", &problem));
        }
        let is_advertised = advertised.is_some();
        let is_unnamed = !is_advertised && own_entry.is_none();
        let advertised = advertised.or_else(|| own_entry.clone()).filter(|urls| urls[0].port != 0);

        let listeners = given.parsed("listen-peer-urls", Url::parse_listeners)?.unwrap_or_default();
        let mut listener = choose(&listeners, advertised.as_ref().map(|urls| &urls[0])).for_both_versions();
        // Only a flag that says so can mean a forwarded port. Otherwise no other member would ever reach this one.
        if let (Some([entry, ..]), false, None) = (own_entry.as_deref(), is_advertised, stored)
            && ![0, listener.url.port].contains(&entry.port)
        {
            let problem = format!(
                "has {entry} for this member, which listens at {}: set --listen-peer-urls to that port",
                listener.url
            );
            return Err(given.error("initial-cluster", &problem));
        }
        let mut reserved = None;
        if listener.url.port == 0 {
            let failed = |error| given.error("listen-peer-urls", &format!("cannot be opened: {error}"));
            let socket = UdpSocket::bind(listener.address()).map_err(failed)?;
            listener.url.port = socket.local_addr().map_err(failed)?.port();
            reserved = Some(socket);
        }
        let advertised = advertised.unwrap_or_else(|| vec![listener.url.clone()]);

        // Founders must use the same address for this node, so the list goes first until there is data.
        let own =
            own_entry.as_ref().filter(|urls| stored.is_none() && urls[0].port != 0).unwrap_or(&advertised);
        let own_address = own[0].reachable().address();
        let id = match stored {
            Some(id) => id,
            None if is_joining => later_number(name),
            None => position.unwrap_or_default() as u64 + 1,
        };
        // After a change of its name, the list has this node under the old one.
        let others = listed.iter().map(|member| member.urls[0].reachable().address());
        let others = others.filter(|address| stored.is_none() || *address != own_address);
        let mut members: BTreeMap<_, _> = (1..).filter(|number| *number != id).zip(others).collect();
        members.insert(id, own_address);

        // A new node that listens on one address has no other one.
        let is_guessed = is_unnamed && (stored.is_some() || listener.ip.is_unspecified());
        let advertised = if is_guessed { Vec::new() } else { advertised };
        let listen = listener.address();
        let is_tls = listener.url.is_tls || advertised.first().is_some_and(|url: &Url| url.is_tls);
        Ok(Self {
            id,
            members,
            advertised,
            listen,
            reserved,
            is_joining,
            is_new: stored.is_none(),
            is_tls,
            urls,
        })
    }

    /// Returns whether the node begins a cluster alone. The first member of one that has grown still lists only itself.
    pub(super) fn is_first(&self) -> bool {
        self.is_new && self.members.len() == 1 && !self.is_joining
    }

    /// Sets the settings that describe the members and this node's place among them.
    pub(super) fn translate(&self, given: &Given, settings: &mut NodeSettings) {
        const CLUSTER: &str = "initial-cluster";
        const ADVERTISE: &str = "initial-advertise-peer-urls";

        let members = MemberList::Listed(self.members.clone().into_iter().collect());
        settings.id = given.setting("name", Some(self.id));
        settings.members = given.setting(given.either(CLUSTER, ADVERTISE), Some(members));
        settings.join = given.setting("initial-cluster-state", Some(self.is_joining));

        let urls = self.advertised.iter().map(Url::to_string).collect();
        settings.peer_advertise = given.setting(given.either(ADVERTISE, CLUSTER), Some(urls));
        settings.is_address_guessed = self.advertised.is_empty();
        settings.listen = given.setting("listen-peer-urls", Some(self.listen));
    }
}

/// Returns whether `--initial-cluster-state` is `existing`.
pub(super) fn is_told_to_join(given: &Given) -> Result<bool, ConfigError> {
    Ok(given.parsed("initial-cluster-state", is_existing)?.unwrap_or(false))
}

/// Returns the name and the peer URLs of each member in `--initial-cluster`.
pub(super) fn listed_urls(given: &Given) -> Result<Vec<Member>, ConfigError> {
    let listed = given.parsed("initial-cluster", cluster)?.unwrap_or_default();
    let member = |Listed { name, urls }| Member::listed(name, urls.iter().map(Url::to_string).collect());
    Ok(listed.into_iter().map(member).collect())
}

/// Returns the number of a member that joins. Its position in the list may be the number of a founder, and a command
/// with that number would then mean either of them.
fn later_number(name: &str) -> u64 {
    let hash = digest(&SHA256, name.as_bytes());
    let hash = hash.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
    LATER_NUMBERS.start + hash % (LATER_NUMBERS.end - LATER_NUMBERS.start)
}

fn is_existing(state: &str) -> anyhow::Result<bool> {
    match state {
        "new" => Ok(false),
        "existing" => Ok(true),
        _ => bail!("must be new or existing"),
    }
}

/// Parses `--initial-cluster`, and sorts the members by name. A name is repeated for each of its URLs.
fn cluster(text: &str) -> anyhow::Result<Vec<Listed>> {
    let mut members: Vec<Listed> = Vec::new();
    if text == CLUSTER_DEFAULT {
        return Ok(members);
    }
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let (name, url) = item.split_once('=').context("has a member that must be NAME=URL")?;
        let url = Url::parse(url)?;
        // Members that were added but have not started have no names.
        match members.iter_mut().find(|member| member.name == name && !name.is_empty()) {
            Some(member) => member.urls.push(url),
            None => members.push(Listed { name: name.to_owned(), urls: vec![url] }),
        }
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

/// Returns the members of etcd as a list. Only this one has its `name`.
fn inherited(membership: &EtcdMembership, name: &str) -> anyhow::Result<Vec<Listed>> {
    let listed = |name: &str, urls: &Vec<String>| {
        Ok(Listed { name: name.to_owned(), urls: Url::parse_list(&urls.join(","))? })
    };
    membership
        .other_urls
        .iter()
        .map(|urls| listed("", urls))
        .chain([listed(name, &membership.own_urls)])
        .collect()
}

/// Returns the listener that the other members reach at `advertised`, because a node has only one socket.
fn choose(listeners: &[Listener], advertised: Option<&Url>) -> Listener {
    let distance = |listener: &&Listener| {
        let has_other_port = advertised.is_some_and(|url| url.port != listener.url.port);
        let has_other_host = advertised.is_some_and(|url| url.host != listener.url.host);
        (has_other_port, has_other_host, listener.ip.is_loopback())
    };
    listeners.iter().min_by_key(distance).cloned().unwrap_or_else(|| Listener::localhost(PORT_DEFAULT))
}
