//! The addresses for clients and for metrics, and their TLS.

use std::net::TcpListener;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use kv_http::{Access, TlsRules, UnixAddress};

use super::given::Given;
use super::self_signed;
use super::url::{Listener, Url, unix_url};
use crate::config::settings::{ConfigError, Setting};
use crate::config::typed::NodeSettings;
use crate::config::urls::{ClientUrl, ListenUrl};
use crate::config::values::HttpInsecure;
use crate::config::values::path_of;
use crate::credentials::client_ca::read_revoked;

const PORT_DEFAULT: u16 = 2379;
/// Flags that have no effect without an `https://` address.
const TLS_FLAGS: [&str; 8] = [
    "auto-tls",
    "client-crl-file",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "client-cert-auth",
];

/// Configuration of the HTTP port for which `kv-server run` has no settings.
pub(super) struct PortRules {
    tls: TlsRules,
    hosts: Vec<String>,
}

impl PortRules {
    pub(super) fn apply(self, config: &mut kv_http::Config) {
        config.tls_rules = self.tls;
        config.hosts.extend(self.hosts);
    }
}

/// Sets the settings of the HTTP port, and adds the flags that have no effect to `idle`. `home` replaces `~`.
pub(super) fn translate(
    given: &Given,
    home: Option<&str>,
    data: &Path,
    settings: &mut NodeSettings,
    idle: &mut Vec<&'static str>,
) -> Result<PortRules, ConfigError> {
    let mut clients = Listeners::default();
    clients.add(given, "listen-client-urls")?;
    if clients.tcp.is_empty() && clients.unix.is_empty() {
        clients.tcp.push(Listener::localhost(PORT_DEFAULT));
    }
    let advertised = advertised(given)?.unwrap_or_else(|| clients.urls());
    clients.add(given, "listen-client-http-urls")?;
    let flag = given.either("listen-client-urls", "listen-client-http-urls");
    settings.http = given.setting(flag, clients.tcp_urls());
    settings.http_advertise = given.setting("advertise-client-urls", Some(advertised.clone()));
    // etcd serves on any address without TLS or credentials.
    settings.http_insecure = given.setting(flag, Some(HttpInsecure::Yes));

    let mut metrics = Listeners::default();
    metrics.add(given, "listen-metrics-urls")?;
    settings.http_metrics = given.setting("listen-metrics-urls", metrics.tcp_urls());
    let of_clients = clients.unix_addresses(Access::Plain, Access::Tls);
    let of_metrics = metrics.unix_addresses(Access::Monitoring, Access::MonitoringTls);
    settings.etcd_port.unix_addresses = [of_clients, of_metrics].concat();

    let mut tls = TlsRules::default();
    if clients.urls().iter().chain(&metrics.urls()).any(|url| url.is_tls) {
        translate_certificate(given, home, data, &advertised, settings)?;
        translate_authorities(given, home, settings)?;
        tls = tls_rules(given)?;
        tls.has_certificate_users = given.is_on("client-cert-auth")?;
    } else {
        idle.extend(TLS_FLAGS);
    }
    let mut hosts: Vec<String> = given.list("host-whitelist").into_iter().map(str::to_owned).collect();
    // etcd allows any name. On loopback, that would only help web pages that attack this machine.
    if hosts.is_empty() && clients.tcp.iter().any(|listener| !listener.ip.is_loopback()) {
        hosts.push("*".to_owned());
    }
    Ok(PortRules { tls, hosts })
}

/// Returns the URLs of `--advertise-client-urls`, unless one leaves its port to the system.
fn advertised(given: &Given) -> Result<Option<Vec<ClientUrl>>, ConfigError> {
    const FLAG: &str = "advertise-client-urls";
    let mut urls = Vec::new();
    for text in given.list(FLAG) {
        if let Some(url) = unix_url(text) {
            urls.push(url);
            continue;
        }
        let url = Url::parse(text).map_err(|problem| given.error(FLAG, &format!("{problem:#}")))?;
        if url.port == 0 {
            return Ok(None);
        }
        urls.push(ClientUrl::from(&url));
    }
    Ok(Some(urls).filter(|urls| !urls.is_empty()))
}

/// Addresses to listen on.
#[derive(Default)]
struct Listeners {
    tcp: Vec<Listener>,
    unix: Vec<ClientUrl>,
}

impl Listeners {
    /// Adds the URLs of a flag that are not there yet, with a free port in the place of 0.
    fn add(&mut self, given: &Given, flag: &str) -> Result<(), ConfigError> {
        for text in given.list(flag) {
            match unix_url(text) {
                Some(url) if url.address.is_empty() => {
                    return Err(given.error(flag, "has a Unix socket without a path"));
                }
                Some(url) => self.unix.push(url),
                None => self.add_tcp(text).map_err(|problem| given.error(flag, &format!("{problem:#}")))?,
            }
        }
        Ok(())
    }

    fn add_tcp(&mut self, text: &str) -> anyhow::Result<()> {
        let mut listener = Url::parse(text)?.into_listener()?;
        if listener.url.port == 0 {
            let free = TcpListener::bind(listener.address()).and_then(|socket| socket.local_addr());
            listener.url.port = free.context("cannot be opened")?.port();
        }
        let is_any = |listener: &Listener| listener.ip.is_unspecified();
        let is_same = |other: &&mut Listener| {
            other.url.port == listener.url.port
                && (other.ip == listener.ip || is_any(other) && is_any(&listener))
        };
        match self.tcp.iter_mut().find(is_same) {
            None => self.tcp.push(listener),
            Some(other) if other.url.is_tls == listener.url.is_tls => {}
            Some(_) => bail!("has {} with and without TLS: use two ports", listener.address()),
        }
        Ok(())
    }

    fn urls(&self) -> Vec<ClientUrl> {
        self.tcp.iter().map(|listener| ClientUrl::from(&listener.url)).chain(self.unix.clone()).collect()
    }

    /// Returns the TCP addresses, if there are any.
    fn tcp_urls(&self) -> Option<Vec<ListenUrl>> {
        let url = |listener: &Listener| {
            // All of IPv6 would overlap with one of its addresses.
            let has_ipv6 =
                self.tcp.iter().any(|other| other.ip.is_ipv6() && other.url.port == listener.url.port);
            if has_ipv6 { listener.into() } else { (&listener.clone().for_both_versions()).into() }
        };
        (!self.tcp.is_empty()).then(|| self.tcp.iter().map(url).collect())
    }

    fn unix_addresses(&self, plain: Access, tls: Access) -> Vec<UnixAddress> {
        let address = |url: &ClientUrl| UnixAddress {
            path: (&url.address).into(),
            access: if url.is_tls { tls } else { plain },
        };
        self.unix.iter().map(address).collect()
    }
}

fn translate_certificate(
    given: &Given,
    home: Option<&str>,
    data: &Path,
    advertised: &[ClientUrl],
    settings: &mut NodeSettings,
) -> Result<(), ConfigError> {
    if given.text("cert-file").is_none() && given.is_on("auto-tls")? {
        let hosts =
            advertised.iter().filter(|url| !url.is_unix).map(|url| url.host().trim_matches(['[', ']']));
        let hosts = hosts.chain(["localhost", "127.0.0.1"]).map(str::to_owned).collect();
        let tls = self_signed::kept(data).map_or_else(|| self_signed::create(hosts), Ok);
        settings.etcd_port.self_signed =
            Some(tls.map_err(|error| given.error("auto-tls", &format!("has failed: {error}")))?);
        return Ok(());
    }
    if let Some(flag) = ["cert-file", "key-file"].into_iter().find(|flag| given.text(flag).is_none()) {
        return Err(given.error(flag, "is not set, but an https:// address for clients needs it"));
    }
    settings.http_tls_cert = file(given, "cert-file", home)?;
    settings.http_tls_key = file(given, "key-file", home)?;
    settings.etcd_port.is_key_shared = true;
    Ok(())
}

fn translate_authorities(
    given: &Given,
    home: Option<&str>,
    settings: &mut NodeSettings,
) -> Result<(), ConfigError> {
    settings.http_client_ca = file(given, "trusted-ca-file", home)?;
    let port = &mut settings.etcd_port;
    port.restrictions.hosts =
        given.list("client-cert-allowed-hostname").into_iter().map(str::to_owned).collect();
    port.restrictions.common_names =
        given.list("client-cert-allowed-cn").into_iter().map(str::to_owned).collect();
    port.revocations = file(given, "client-crl-file", home)?.get()?;
    if let Some(file) = &port.revocations {
        port.restrictions.revoked =
            read_revoked(file).map_err(|problem| given.error("client-crl-file", &problem))?;
    }

    let checks = [
        ("client-cert-auth", given.is_on("client-cert-auth")?),
        ("client-cert-allowed-hostname", !port.restrictions.hosts.is_empty()),
        ("client-cert-allowed-cn", !port.restrictions.common_names.is_empty()),
        ("client-crl-file", port.revocations.is_some()),
    ];
    match checks.into_iter().find(|(_, is_on)| *is_on) {
        Some((flag, _)) if !settings.http_client_ca.is_set() => {
            Err(given.error(flag, "needs --trusted-ca-file"))
        }
        _ => Ok(()),
    }
}

fn file(given: &Given, flag: &str, home: Option<&str>) -> Result<Setting<PathBuf>, ConfigError> {
    Ok(given.setting(flag, given.parsed(flag, |text| path_of(text, home))?))
}

/// Returns the versions and suites, which apply to clients and to members.
pub(super) fn tls_rules(given: &Given) -> Result<TlsRules, ConfigError> {
    let mut rules = TlsRules::default();
    rules.has_tls_1_2 = !given.parsed("tls-min-version", is_tls_1_3)?.unwrap_or(false);
    rules.has_tls_1_3 = given.parsed("tls-max-version", is_tls_1_3)?.unwrap_or(true);
    if !rules.has_tls_1_2 && !rules.has_tls_1_3 {
        return Err(given.error("tls-max-version", "is below --tls-min-version"));
    }
    // Go has a second name for the suites with ChaCha20.
    let standard = |name: &str| match name.ends_with("_POLY1305") {
        true => format!("{name}_SHA256"),
        false => name.to_owned(),
    };
    rules.suites = given.list("cipher-suites").into_iter().map(standard).collect();
    if !rules.has_usable_suite() {
        let problem = "has no suite that exists here: add one with ECDHE and AES-GCM or ChaCha20";
        return Err(given.error("cipher-suites", problem));
    }
    Ok(rules)
}

fn is_tls_1_3(version: &str) -> anyhow::Result<bool> {
    match version {
        "TLS1.2" => Ok(false),
        "TLS1.3" => Ok(true),
        _ => bail!("must be TLS1.2 or TLS1.3"),
    }
}
