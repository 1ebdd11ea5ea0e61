//! Parsers of the values of settings. Each error continues a sentence that begins with the setting.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use kv_backup::Keep;
use kv_client::api::CLUSTER_SIZE_MAX;
use kv_client::period;
use kv_server_cluster::size::Pattern;
use kv_server_machine::KvMachine;
use raft_node::SERVING_LEVEL;
use raft_node::config::CONFIGURED_ID_MAX;
use raft_node::machine::StateMachine;
use rpc_core::driver::key_file;
use rpc_core::security::SharedKey;

/// Maximum number of members of a new cluster. More voters only make every write slower.
pub(crate) const MEMBERS_MAX: usize = 15;
/// Members that are farther apart do not get to know each other in time after a failure.
const ROUND_TRIP_MS_MAX: u64 = 400;
/// Maximum length of `host:port` in bytes: a DNS name and a port.
const ADDRESS_SIZE_MAX: usize = 260;
/// Longest time between two backups.
const INTERVAL_MAX_S: u64 = 30 * 24 * 3_600;

/// Parses this node's id: a number, or a host name that ends with `-` and one, like those of the pods in a
/// StatefulSet.
pub(super) fn own_id(text: &str) -> anyhow::Result<u64> {
    let name = text.trim().rsplit_once('-').filter(|(name, _)| !name.is_empty());
    let number = name.map_or(text, |(_, number)| number);
    node_id(number).map_err(|problem| anyhow!("{problem}, or a name that ends with `-` and one, as in kv-0"))
}

fn node_id(text: &str) -> anyhow::Result<u64> {
    match text.trim().parse() {
        Ok(id) if id <= CONFIGURED_ID_MAX => Ok(id),
        _ => Err(anyhow!("must be a whole number from 0 to {CONFIGURED_ID_MAX}")),
    }
}

/// Parses and checks a list of members.
pub(super) fn members(text: &str) -> anyhow::Result<Vec<(u64, String)>> {
    check_members(member_list(text)?)
}

/// Splits a list of members into ids and addresses.
fn member_list(text: &str) -> anyhow::Result<Vec<(u64, String)>> {
    let mut members = Vec::new();
    for member in text.split(',').map(str::trim).filter(|member| !member.is_empty()) {
        let (id, address) = member.split_once('=').context("has a member that must be ID=HOST:PORT")?;
        let id = node_id(id).map_err(|problem| anyhow!("has an id that {problem}"))?;
        if address.trim().contains(|it: char| it == ';' || it.is_whitespace()) {
            bail!("must have commas between the members");
        }
        members.push((id, address.to_owned()));
    }
    Ok(members)
}

/// Checks the number of members, their ids and their addresses. Returns them sorted by id.
pub(super) fn check_members(listed: Vec<(u64, String)>) -> anyhow::Result<Vec<(u64, String)>> {
    let mut members = BTreeMap::new();
    for (id, address) in listed {
        let address = member_address(&address)
            .map_err(|problem| anyhow!("has an address for node {id} that {problem}"))?;
        if members.values().any(|other| *other == address) {
            bail!("has the address `{address}` twice");
        }
        if members.insert(id, address).is_some() {
            bail!("has the id {id} twice");
        }
    }
    match members.len() {
        0 => Err(anyhow!("must hold at least one ID=HOST:PORT")),
        1..=MEMBERS_MAX => Ok(members.into_iter().collect()),
        count => Err(anyhow!("has {count} members, at most {MEMBERS_MAX} are allowed")),
    }
}

/// Checks `host:port`, and returns it without surrounding spaces.
pub(crate) fn member_address(text: &str) -> anyhow::Result<String> {
    let text = text.trim();
    if text.len() > ADDRESS_SIZE_MAX {
        bail!("has {} bytes, at most {ADDRESS_SIZE_MAX} are allowed", text.len());
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        return match (address.port(), address.ip().is_unspecified()) {
            (0, _) => Err(anyhow!("must have a port from 1 to 65535")),
            (_, true) => Err(anyhow!("must be an address that the other nodes reach")),
            _ => Ok(text.to_owned()),
        };
    }
    let (host, port) = text.rsplit_once(':').context("must be HOST:PORT")?;
    if !port.parse::<u16>().is_ok_and(|port| port > 0) {
        bail!("must have a port from 1 to 65535");
    }
    let valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if host.contains(':') && !host.contains(['[', '/']) {
        bail!("must have an IPv6 address in brackets, as in [::1]:7301");
    }
    if host.is_empty() || !host.bytes().all(valid) {
        bail!("must have a host name or an IP address before the port");
    }
    Ok(text.to_owned())
}

/// Parses an address to listen on. The error contains `example`.
pub(crate) fn socket_address(text: &str, example: &str) -> anyhow::Result<SocketAddr> {
    match text.trim().parse::<SocketAddr>() {
        Ok(address) if address.port() > 0 => Ok(address),
        _ => Err(anyhow!("must be IP:PORT with a port from 1 to 65535, as in {example}")),
    }
}

/// Parses the longest round trip between two members.
pub(super) fn round_trip(text: &str) -> anyhow::Result<Duration> {
    let allowed = Duration::from_millis(1)..=Duration::from_millis(ROUND_TRIP_MS_MAX);
    match period::duration(text) {
        Some(time) if allowed.contains(&time) => Ok(time),
        _ => Err(anyhow!("must be 1ms to {ROUND_TRIP_MS_MAX}ms")),
    }
}

/// Parses a format level at which this program serves.
pub(super) fn format_level(text: &str) -> anyhow::Result<u8> {
    let highest = KvMachine.level_max();
    match text.trim().parse() {
        Ok(..SERVING_LEVEL) => Err(anyhow!(
            "is below {SERVING_LEVEL}, the lowest format level at which this version serves: remove the setting, which \
             ends the way back to older versions. To upgrade node by node, remove it under the old version first"
        )),
        Ok(level) if level <= highest => Ok(level),
        _ => Err(anyhow!(
            "must be a format level from {SERVING_LEVEL} to {highest}, as `kv-client status` shows it"
        )),
    }
}

/// Returns a text without surrounding spaces.
pub(super) fn text(text: &str) -> anyhow::Result<String> {
    match text.trim() {
        "" => Err(anyhow!("must not be empty")),
        text => Ok(text.to_owned()),
    }
}

pub(crate) fn number(text: &str) -> anyhow::Result<u64> {
    text.trim().parse().ok().context("must be a whole number")
}

/// Parses a size. Returns it in bytes.
pub(super) fn size(text: &str) -> anyhow::Result<u64> {
    kv_client::size::parse(text).context("must be a size, as in 500MB or 2GiB")
}

pub(super) fn duration(text: &str) -> anyhow::Result<Duration> {
    period::duration(text).with_context(|| format!("must be {}", period::FORM))
}

pub(super) fn boolean(text: &str) -> anyhow::Result<bool> {
    match text.trim() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(anyhow!("must be true or false")),
    }
}

/// Value of `http_insecure`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HttpInsecure {
    No,
    /// Only while the node has no key file, so that adding one cannot leave the HTTP port open unnoticed.
    WithoutKey,
    Yes,
}

impl HttpInsecure {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        match boolean(text) {
            Ok(true) => Ok(Self::Yes),
            Ok(false) => Ok(Self::No),
            Err(_) if text.trim() == "without-key" => Ok(Self::WithoutKey),
            Err(_) => Err(anyhow!("must be true, false or without-key")),
        }
    }
}

/// Parses a path. Expands `~/` to the home folder, because there may be no shell that does so.
pub(crate) fn path_of(text: &str, home: Option<&str>) -> anyhow::Result<PathBuf> {
    match text.strip_prefix('~') {
        // A folder that was created with this name continues to be used.
        _ if text.starts_with(['~', '$']) && Path::new(text).exists() => Ok(PathBuf::from(text)),
        None if text.starts_with('$') => {
            Err(anyhow!("begins with a variable, which only a shell replaces: write the whole path"))
        }
        Some(remaining) if remaining.is_empty() || remaining.starts_with('/') => {
            let home = home.filter(|home| !home.is_empty());
            let home = home.context("begins with ~, but HOME is not set: write the whole path")?;
            Ok(Path::new(home).join(remaining.trim_start_matches('/')))
        }
        Some(_) => Err(anyhow!("begins with ~ and a name: write the whole path")),
        None if text.is_empty() => Err(anyhow!("must not be empty")),
        None => Ok(PathBuf::from(text)),
    }
}

/// Reads a key file.
pub(crate) fn key(file: &Path) -> anyhow::Result<SharedKey> {
    // The text of this error includes its cause already.
    key_file::read(file).map_err(|error| anyhow!("cannot be used: {error}"))
}

/// Value of the setting `members`.
#[derive(Clone)]
pub(crate) enum MemberList {
    /// Ids with their addresses.
    Listed(Vec<(u64, String)>),
    Pattern(Pattern),
}

impl MemberList {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        match pattern(text)? {
            Some(pattern) => Ok(Self::Pattern(pattern)),
            None => member_list(text).map(Self::Listed),
        }
    }
}

/// Parses a pattern. Returns `None` for a text without `{}`.
pub(super) fn pattern(text: &str) -> anyhow::Result<Option<Pattern>> {
    let Some(pattern) = Pattern::of(text) else { return Ok(None) };
    if text.matches("{}").count() > 1 || text.contains(['=', ',']) {
        bail!("must be a list without {{}}, or one HOST:PORT with one {{}}, as in kv-{{}}.kv:7301");
    }
    let first = pattern.address(0);
    member_address(&first).map_err(|problem| anyhow!("gives an address that {problem}"))?;
    Ok(Some(pattern))
}

pub(super) fn cluster_size(text: &str) -> anyhow::Result<u64> {
    let size = text.trim().parse().ok().filter(|size| (1..=CLUSTER_SIZE_MAX).contains(size));
    size.ok_or_else(|| anyhow!("must be a whole number from 1 to {CLUSTER_SIZE_MAX}"))
}

/// Parses an age in whole seconds.
pub(super) fn age(text: &str) -> anyhow::Result<Duration> {
    period::parse(text).map(Duration::from_secs).with_context(|| format!("must be {}", period::FORM))
}

/// Value of the setting `backup_to`.
#[derive(Clone)]
pub(crate) enum Location {
    Folder(PathBuf),
    Url(String),
}

impl Location {
    pub(super) fn parse(text: &str, path: impl Fn(&str) -> anyhow::Result<PathBuf>) -> anyhow::Result<Self> {
        if text.contains("://") {
            return Ok(Self::Url(text.trim().to_owned()));
        }
        path(text).map(Self::Folder)
    }
}

/// Parses the time between two backups.
pub(super) fn interval(text: &str) -> anyhow::Result<Duration> {
    let seconds = period::parse(text.trim()).filter(|seconds| (1..=INTERVAL_MAX_S).contains(seconds));
    seconds.map(Duration::from_secs).ok_or_else(|| anyhow!("must be 1s to 30d, as in 10s or 6h"))
}

/// Parses a list such as `24h,7d,4w`. A kind that is left out is not kept, but the last hour always is.
pub(super) fn keep(text: &str) -> anyhow::Result<Keep> {
    let mut keep = Keep { hours: 1, days: 0, weeks: 0 };
    for item in text.split(',').map(str::trim) {
        let count = |unit: char| item.strip_suffix(unit)?.parse::<usize>().ok();
        match (count('h'), count('d'), count('w')) {
            (Some(hours @ 1..), ..) => keep.hours = hours,
            (_, Some(days), _) => keep.days = days,
            (.., Some(weeks)) => keep.weeks = weeks,
            _ => bail!("must count hourly (at least 1), daily and weekly backups, as in 24h,7d,4w"),
        }
    }
    Ok(keep)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_at_which_no_node_serves_cannot_be_held() {
        assert_eq!(format_level(" 10").unwrap(), 10);
        assert!(format_level("9").unwrap_err().to_string().contains("remove the setting"));
        assert!(format_level("200").unwrap_err().to_string().contains("from 10 to"));
    }

    #[test]
    fn the_retention_counts_hours_days_and_weeks() {
        assert_eq!(keep("24h, 7d,4w").unwrap(), Keep::default());
        assert_eq!(keep("30d").unwrap(), Keep { hours: 1, days: 30, weeks: 0 });
        for text in ["", "24", "0h", "1m", "24h;7d", "-1d"] {
            assert!(keep(text).is_err(), "{text}");
        }
    }
}
