//! Machines of a cluster, and the text of their settings files.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, anyhow};
use kv_client::parser_error;
use serde::Deserialize;
use toml::{Table, Value};

use super::backups::Backups;
use super::folder::{self, ADMIN, CLIENTS, Folder, REPLACED};
use super::host::{Address, Host};
use crate::config::http;
use crate::config::values::MEMBERS_MAX;
use crate::credentials::text_file::Content;
use crate::process::exit::Exit;

pub(super) const SETTINGS_FILE: &str = "kv-server.toml";
pub(super) const CLIENT_SETTINGS_FILE: &str = "client.toml";
/// Port at which etcd clients expect a server.
pub(super) const HTTP_PORT_DEFAULT: u16 = 2379;

/// Machine with one node.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) id: u64,
    /// Name of its folder.
    pub(super) folder: String,
    /// UDP address.
    pub(super) address: Address,
    /// Addresses at which clients reach its HTTP port with TLS.
    pub(super) https: Vec<Address>,
}

impl Machine {
    /// Returns the hosts for its certificate, among them `others`.
    pub(super) fn certified_hosts(&self, others: &[Host]) -> Vec<Host> {
        // For health checks on the machine itself, and for SSH tunnels.
        let local = [Host::Name("localhost".to_owned()), Host::Ip(Ipv4Addr::LOCALHOST.into())];
        let own = [&self.address].into_iter().chain(&self.https).map(|address| &address.host);
        let mut hosts = Vec::new();
        for host in own.chain(others).chain(&local) {
            if !hosts.contains(host) {
                hosts.push(host.clone());
            }
        }
        hosts
    }
}

/// All machines that have a folder, in the order of their ids.
#[derive(Debug, Default)]
pub(super) struct Members {
    machines: Vec<Machine>,
    /// Highest id that a settings file lists. A machine whose folder was deleted may still run with it.
    id_max: u64,
    /// Set if the cluster exists, so that new machines join it: the settings that they take from the last machine.
    inherited: Option<Table>,
    /// Port on which the last machine listens for HTTP.
    last_http_port: Option<u16>,
    /// Set for a new cluster with backups. Later machines inherit the settings.
    pub(super) backups: Option<Backups>,
}

impl Members {
    /// Reads the settings files of the machines. There must be at least one.
    pub(super) fn read(folder: &Folder) -> Result<Self, Exit> {
        let mut found = Vec::new();
        for name in folder.subfolders(Path::new(""))? {
            let file = Path::new(&name).join(SETTINGS_FILE);
            if folder.path().join(&file).exists() {
                found.push(folder.parse(&file, Content::Public, |text| Found::parse(&name, text))?);
            }
        }
        found.sort_by_key(|found| found.machine.id);
        let Some(last) = found.last() else {
            return Err(folder::refusal(
                folder.path(),
                "it has no directory of a machine: copy them back into it",
            ));
        };
        let mut inherited = last.other.clone();
        inherited.retain(|name, _| !OWN_SETTINGS.contains(&name));
        // Not the port of `http_advertise`, which may be that of a load balancer.
        let http = last.other.get("http").and_then(|address| address.as_str()?.rsplit_once(':'));
        Ok(Self {
            last_http_port: http.and_then(|(_, port)| port.parse().ok()),
            id_max: found.iter().map(|found| found.id_max).max().unwrap_or_default(),
            machines: found.into_iter().map(|found| found.machine).collect(),
            inherited: Some(inherited),
            backups: None,
        })
    }

    pub(super) fn machines(&self) -> &[Machine] {
        &self.machines
    }

    pub(super) fn last_http_port(&self) -> u16 {
        self.last_http_port.unwrap_or(HTTP_PORT_DEFAULT)
    }

    /// Adds machines at these addresses, and returns them.
    pub(super) fn add(&mut self, addresses: &[Address], http_port: u16) -> Result<Vec<Machine>, Exit> {
        let before = self.machines.len();
        if before + addresses.len() > MEMBERS_MAX {
            return Err(Exit::Arguments(format!("a cluster has at most {MEMBERS_MAX} machines")));
        }
        for address in addresses {
            self.check_new(address).map_err(Exit::Arguments)?;
            let https = self.free_https(&address.host, http_port)?;
            self.id_max += 1;
            self.machines.push(Machine {
                id: self.id_max,
                folder: self.free_folder(address),
                address: address.clone(),
                https: if http::IS_BUILT { vec![https] } else { Vec::new() },
            });
        }
        Ok(self.machines[before..].to_vec())
    }

    /// Checks that a node at `address` and the others can run together.
    fn check_new(&self, address: &Address) -> Result<(), String> {
        let host = &address.host;
        for Machine { address: other, .. } in &self.machines {
            // Several nodes on loopback are for trying things out.
            if other.host == *host && (other.port == address.port || !host.is_loopback()) {
                return Err(format!("{host} would be in the cluster twice: name each machine once"));
            }
            if other.host.is_loopback() != host.is_loopback() {
                let other = &other.host;
                return Err(format!(
                    "{other} and {host} cannot reach each other: only one of them is loopback"
                ));
            }
            if let (Some(first), Some(second)) = (other.host.ip(), host.ip())
                && first.is_ipv4() != second.is_ipv4()
            {
                return Err(format!("{first} and {second} cannot reach each other: use either IPv4 or IPv6"));
            }
        }
        Ok(())
    }

    /// Returns the first address of `host`, from `port` on, that no other HTTP port has.
    fn free_https(&self, host: &Host, port: u16) -> Result<Address, Exit> {
        let mut addresses = (port..=u16::MAX).map(|port| Address { host: host.clone(), port });
        let free = addresses.find(|address| self.machines.iter().all(|other| !other.https.contains(address)));
        free.ok_or_else(|| {
            Exit::Arguments(format!("--http-port {port} leaves no port for all nodes at {host}"))
        })
    }

    /// Returns the host as the name of a folder, with the port if that name is taken.
    fn free_folder(&self, address: &Address) -> String {
        // scp would take a colon for the end of a host.
        let name = address.host.to_string().replace(':', "_");
        let is_taken = [ADMIN, CLIENTS, REPLACED].contains(&name.as_str())
            || self.machines.iter().any(|other| other.folder == name);
        if is_taken { format!("{name}-{}", address.port) } else { name }
    }

    /// Returns the text of the settings file of a new machine. It has no table, so that lines can be appended.
    pub(super) fn settings_of(&self, machine: &Machine) -> String {
        let Machine { id, address, folder: name, .. } = machine;
        let members: String =
            self.machines.iter().map(|other| format!("  \"{}={}\",\n", other.id, other.address)).collect();
        let join = if self.inherited.is_some() { "join = true\n" } else { "" };
        let ip = address.host.ip().unwrap_or_else(|| self.any_ip());
        let listen = SocketAddr::new(ip, address.port);
        let data = if address.host.is_loopback() { "data" } else { "/var/lib/kv-server" };
        let mut text = format!(
            "# Settings of node {id}. `man kv-server-run` describes them, and `kv-server run --check --config FILE` checks them.\n\
             \n\
             # Relative paths start at the directory of this file.\n\
             relative_to_file = true\n\
             \n\
             id = {id}\n\
             name = \"{name}\"\n\
             members = [\n{members}]\n\
             {join}\
             listen = \"{listen}\"\n\
             data = \"{data}\"\n\
             key_file = \"cluster.key\"\n"
        );
        if let Some(https) = machine.https.first() {
            let listen = SocketAddr::new(ip, https.port);
            text += &format!(
                "\n\
                 # HTTPS and etcd's API, for clients with a certificate of ca.crt.\n\
                 http = \"{listen}\"\n\
                 http_advertise = \"https://{https}\"\n\
                 http_tls_cert = \"server.crt\"\n\
                 http_tls_key = \"server.key\"\n\
                 http_client_ca = \"ca.crt\"\n"
            );
        }
        if self.inherited.is_none() {
            text += "\n\
                     # A member whose data is lost or damaged copies it from the others, if they are a quorum.\n\
                     replace_lost = true\n";
        }
        text += "\n";
        text += &self.backups.as_ref().map_or_else(|| BACKUPS_OFF.to_owned(), Backups::settings);
        text += "backup_key_file = \"backup.key\"\n";
        for (name, value) in self.inherited.iter().flatten() {
            text += &format!("{name} = {value}\n");
        }
        text
    }

    /// Returns the address on which a machine listens if only its name is known.
    fn any_ip(&self) -> IpAddr {
        let has_ipv6 =
            self.machines.iter().any(|other| other.address.host.ip().is_some_and(|ip| ip.is_ipv6()));
        if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
    }

    /// Returns the text of the settings file of `kv-client`.
    pub(super) fn client_settings(&self) -> String {
        let endpoints: Vec<String> =
            self.machines.iter().map(|machine| machine.address.to_string()).collect();
        format!(
            "# Settings of kv-client and of the Python client. Relative paths start at the directory of this file.\n\
             endpoints = {}\n\
             key_file = \"cluster.key\"\n",
            Value::from(endpoints)
        )
    }
}

/// Content of the settings file of an existing machine.
struct Found {
    machine: Machine,
    id_max: u64,
    other: Table,
}

impl Found {
    /// Parses the file in `folder`. The error continues a sentence about the file.
    fn parse(folder: &str, text: &str) -> anyhow::Result<Self> {
        #[derive(Deserialize)]
        struct Settings {
            id: u16,
            members: Vec<String>,
            #[serde(default)]
            http_advertise: String,
            #[serde(flatten)]
            other: Table,
        }

        let settings: Settings = toml::from_str(text).map_err(|error| {
            anyhow!("is not as `kv-server init` wrote it: {}", parser_error::without_value(error.message()))
        })?;
        let mut own = None;
        let mut id_max = 0;
        for member in &settings.members {
            let wrong = || "has a member that must be ID=HOST:PORT";
            let (id, address) = member.split_once('=').with_context(wrong)?;
            let id: u16 = id.trim().parse().ok().with_context(wrong)?;
            id_max = id_max.max(id);
            if id == settings.id {
                own = Some(address.parse().ok().with_context(wrong)?);
            }
        }
        let mut https = Vec::new();
        for address in
            settings.http_advertise.split(',').filter_map(|url| url.trim().strip_prefix("https://"))
        {
            https.push(address.trim_end_matches('/').parse().context("has a wrong `http_advertise`")?);
        }
        let address = own.context("does not list its own id in `members`")?;
        let machine = Machine { id: settings.id.into(), folder: folder.to_owned(), address, https };
        Ok(Self { machine, id_max: id_max.into(), other: settings.other })
    }
}

const BACKUPS_OFF: &str = "# To turn backups on, name the same S3 bucket or shared directory on all machines.\n\
                           # backup_to = \"s3://BUCKET/PREFIX\"\n\
                           # backup_credentials_file = \"backup.credentials\"\n";

/// Settings that a new machine does not take from another one: it has its own value, or they describe one machine.
const OWN_SETTINGS: [&str; 13] = [
    "relative_to_file",
    "name",
    "peer_advertise",
    "join",
    "listen",
    "data",
    "key_file",
    "http",
    "http_metrics",
    "http_tls_cert",
    "http_tls_key",
    "http_client_ca",
    "backup_key_file",
];
