//! The addresses for clients and for metrics, and their TLS.

use std::net::TcpListener;

use anyhow::bail;
use kv_http::TlsRules;

use super::given::Given;
use super::url::{Listener, Url};
use crate::config::settings::ConfigError;
use crate::config::typed::NodeSettings;
use crate::config::values::path_of;

const PORT_DEFAULT: u16 = 2379;
/// Flags that have no effect without an `https://` address.
const TLS_FLAGS: [&str; 7] = [
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "client-cert-auth",
    "tls-min-version",
    "tls-max-version",
    "cipher-suites",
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
    settings: &mut NodeSettings,
    idle: &mut Vec<&'static str>,
) -> Result<PortRules, ConfigError> {
    let mut listeners = Vec::new();
    add_listeners(given, "listen-client-urls", &mut listeners)?;
    if listeners.is_empty() {
        listeners.push(Listener::localhost(PORT_DEFAULT));
    }
    let advertised = given.parsed("advertise-client-urls", Url::parse_list)?;
    let advertised = advertised.filter(|urls| urls.iter().all(|url| url.port != 0));
    let advertised = advertised.unwrap_or_else(|| listeners.iter().map(|it| it.url.clone()).collect());
    add_listeners(given, "listen-client-http-urls", &mut listeners)?;
    let flag = given.either("listen-client-urls", "listen-client-http-urls");
    settings.http = given.setting(flag, Some(listeners.iter().map(Into::into).collect()));
    settings.http_advertise =
        given.setting("advertise-client-urls", Some(advertised.iter().map(Into::into).collect()));
    // etcd serves on any address without TLS or credentials.
    settings.http_insecure = given.setting(flag, Some(true));

    let mut metrics = Vec::new();
    add_listeners(given, "listen-metrics-urls", &mut metrics)?;
    if metrics.iter().any(|listener| listener.url.is_tls) {
        let problem = "must have only http:// URLs: the https:// addresses for clients serve /metrics too";
        return Err(given.error("listen-metrics-urls", problem));
    }
    if !metrics.is_empty() {
        settings.http_metrics =
            given.setting("listen-metrics-urls", Some(metrics.iter().map(Into::into).collect()));
    }

    let tls = if listeners.iter().any(|listener| listener.url.is_tls) {
        translate_tls(given, home, settings)?
    } else {
        idle.extend(TLS_FLAGS);
        TlsRules::default()
    };
    let mut hosts: Vec<String> = given.list("host-whitelist").into_iter().map(str::to_owned).collect();
    // etcd allows any name. On loopback, that would only help web pages that attack this machine.
    if hosts.is_empty() && listeners.iter().any(|listener| !listener.ip.is_loopback()) {
        hosts.push("*".to_owned());
    }
    Ok(PortRules { tls, hosts })
}

/// Adds the URLs of a flag that are not in `listeners` yet, with a free port in the place of 0.
fn add_listeners(given: &Given, flag: &str, listeners: &mut Vec<Listener>) -> Result<(), ConfigError> {
    for mut listener in given.parsed(flag, Url::parse_listeners)?.unwrap_or_default() {
        if listener.url.port == 0 {
            let free = TcpListener::bind(listener.address()).and_then(|socket| socket.local_addr());
            listener.url.port =
                free.map_err(|error| given.error(flag, &format!("cannot be opened: {error}")))?.port();
        }
        match listeners.iter().find(|other| other.address() == listener.address()) {
            None => listeners.push(listener),
            Some(other) if other.url.is_tls == listener.url.is_tls => {}
            Some(_) => {
                let problem = format!("has {} with and without TLS: use two ports", listener.address());
                return Err(given.error(flag, &problem));
            }
        }
    }
    Ok(())
}

fn translate_tls(
    given: &Given,
    home: Option<&str>,
    settings: &mut NodeSettings,
) -> Result<TlsRules, ConfigError> {
    if given.text("cert-file").is_none() && given.is_on("auto-tls")? {
        return Err(given
            .error("auto-tls", "is not supported: make a certificate, and set --cert-file and --key-file"));
    }
    if let Some(flag) = ["cert-file", "key-file"].into_iter().find(|flag| given.text(flag).is_none()) {
        return Err(given.error(flag, "is not set, but an https:// address for clients needs it"));
    }

    let file = |flag| given.parsed(flag, |text| path_of(text, home)).map(|path| given.setting(flag, path));
    settings.http_tls_cert = file("cert-file")?;
    settings.http_tls_key = file("key-file")?;
    settings.is_tls_key_shared = true;
    settings.http_client_ca = file("trusted-ca-file")?;

    let mut rules = TlsRules::default();
    rules.has_certificate_users = given.is_on("client-cert-auth")?;
    if rules.has_certificate_users && !settings.http_client_ca.is_set() {
        return Err(given.error("client-cert-auth", "needs --trusted-ca-file"));
    }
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
