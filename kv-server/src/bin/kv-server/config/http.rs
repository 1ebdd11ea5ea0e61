//! Settings of the HTTP port (docs/reference/http.md).

mod addresses;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use kv_http::{Access, Address, TlsError};

use super::etcd_port::EtcdPort;
use super::settings::{ConfigError, Label};
use super::typed::NodeSettings;
use super::urls::{self, ClientUrl};
use super::values::{HttpInsecure, member_address};
use crate::credentials::certificate::Files;
use crate::credentials::client_ca::ClientCa;
use crate::credentials::text_file::{self, Content};

/// Configuration of the port.
#[derive(Clone, Debug)]
pub(crate) struct HttpConfig {
    pub(crate) port: kv_http::Config,
    /// Files of the certificate and its key, if the port has TLS.
    pub(crate) tls: Option<Files>,
    /// File with the authorities of clients, if their certificates let them in.
    pub(crate) client_ca: Option<ClientCa>,
    /// URLs of `http_advertise`.
    advertised: Vec<String>,
}

impl HttpConfig {
    /// Returns the URLs that were given for the port.
    pub(crate) fn advertised(&self) -> Vec<String> {
        self.advertised.clone()
    }
}

impl HttpConfig {
    pub(crate) fn port_mut(&mut self) -> &mut kv_http::Config {
        &mut self.port
    }
}

/// The program has an HTTP port.
pub(crate) const IS_BUILT: bool = true;

/// Returns the configuration of the port, or `None` if there is none.
pub(crate) fn validate(settings: &NodeSettings) -> Result<Option<HttpConfig>, ConfigError> {
    let has_certificate = settings.http_tls_cert.is_set() || settings.etcd_port.self_signed.is_some();
    let clients = settings.http.checked(|urls| addresses::for_clients(&urls, has_certificate))?;
    let clients = clients.unwrap_or_default();
    let unix = &settings.etcd_port.unix_addresses;
    let has_clients = !clients.is_empty() || unix.iter().any(|address| !address.access.is_monitoring());
    let has_tls = has_certificate && has_clients;
    let monitoring =
        settings.http_metrics.checked(|urls| addresses::for_monitoring(&urls, &clients, has_tls))?;
    // Variables and files may serve several nodes. An option that has no effect is a mistake.
    if !has_clients && let Some(flag) = flag_for_clients(settings) {
        return Err(flag.error("has no effect without --http IP:PORT"));
    }

    let addresses = [clients.clone(), monitoring.unwrap_or_default()].concat();
    if addresses.is_empty() && !has_clients {
        return Ok(None);
    }
    let mut config = kv_http::Config::new(
        addresses.first().map_or_else(|| (Ipv4Addr::LOCALHOST, 0).into(), |it| it.socket),
    );
    config.addresses = addresses;
    config.unix_addresses.clone_from(unix);
    if !has_clients {
        return Ok(Some(HttpConfig { port: config, tls: None, client_ca: None, advertised: Vec::new() }));
    }

    let advertised = settings.http_advertise.checked(|urls| client_urls(&urls))?.unwrap_or_default();
    if advertised.is_empty() && clients.iter().any(|address| address.socket.ip().is_unspecified()) {
        let problem = "is not an address that clients can use: \
                       add one with --http-advertise, as in http://node1:2379";
        return Err(settings.http.error(problem));
    }
    config.url = advertised.first().cloned();
    config.split_horizon = settings.http_split_horizon.is_on()?;
    config.hosts.extend(settings.http_advertise.get()?.iter().flatten().map(|url| url.host().to_owned()));
    config.max_txn_ops = settings.max_txn_ops.checked(txn_ops)?.unwrap_or(config.max_txn_ops);
    config.max_request_bytes =
        settings.max_request_bytes.checked(request_size)?.unwrap_or(config.max_request_bytes);
    config.token = settings.http_token_file.checked(|file| token(&file))?;
    config.strict_auth = settings.strict_auth.get()?.unwrap_or(config.strict_auth);

    let key_content = if settings.etcd_port.is_key_shared { Content::Public } else { Content::Secret };
    let certificate = settings.http_tls_cert.get()?;
    let tls = match (certificate, settings.http_tls_key.get()?) {
        (Some(certificate), Some(key)) => Some(Files { certificate, key, key_content }),
        (None, None) => None,
        (Some(_), None) => return Err(settings.http_tls_cert.error("needs --http-tls-key")),
        (None, Some(_)) => return Err(settings.http_tls_key.error("needs --http-tls-cert")),
    };
    config.tls = tls.as_ref().map(Files::read).transpose().map_err(|problem| match problem {
        TlsError::Certificate(problem) => settings.http_tls_cert.error(&problem),
        TlsError::Key(problem) => settings.http_tls_key.error(&problem),
    })?;
    config.tls = config.tls.or_else(|| settings.etcd_port.self_signed.clone());
    let EtcdPort { restrictions, revocations, .. } = &settings.etcd_port;
    let client_ca = settings.http_client_ca.checked(ClientCa::read)?;
    let client_ca = client_ca.map(|file| file.restricted(restrictions.clone(), revocations.clone()));
    if client_ca.is_some() && config.tls.is_none() {
        return Err(settings.http_client_ca.error("needs --http-tls-cert and --http-tls-key"));
    }
    config.client_authorities = client_ca.as_ref().map(|file| Arc::clone(&file.authorities));
    if let Err(problem) = check_protection(&config, &clients) {
        check_insecure(settings, &problem)?;
    }
    if let Some(interval) = settings.http_progress_interval.checked(progress_interval)? {
        config.progress_interval = interval;
    }
    Ok(Some(HttpConfig { port: config, tls, client_ca, advertised }))
}

/// Returns an option on the command line that has no effect without `http`, if there is one.
fn flag_for_clients(settings: &NodeSettings) -> Option<&Label> {
    let flags = [
        settings.http_advertise.as_flag(),
        settings.http_split_horizon.as_flag(),
        settings.http_token_file.as_flag(),
        settings.http_tls_cert.as_flag(),
        settings.http_tls_key.as_flag(),
        settings.http_client_ca.as_flag(),
        settings.http_progress_interval.as_flag(),
        settings.http_insecure.as_flag(),
        settings.max_txn_ops.as_flag(),
        settings.max_request_bytes.as_flag(),
        settings.strict_auth.as_flag(),
    ];
    flags.into_iter().flatten().next()
}

/// Returns whether the port demands a token or a certificate.
pub(crate) fn has_credentials(config: &kv_http::Config) -> bool {
    config.token.is_some() || config.client_authorities.is_some()
}

/// Checks that clients on other machines need TLS, and a token or a certificate.
fn check_protection(config: &kv_http::Config, clients: &[Address]) -> Result<(), String> {
    for Address { socket, access } in clients.iter().filter(|address| !address.socket.ip().is_loopback()) {
        let problem = match access {
            Access::Tls if has_credentials(config) => continue,
            Access::Plain if config.tls.is_some() => {
                format!("has http://{socket}, which is not loopback: use https://")
            }
            _ => "is not loopback: use --http-tls-cert and --http-tls-key with --http-token-file or \
                  --http-client-ca"
                .to_owned(),
        };
        return Err(problem);
    }
    Ok(())
}

/// Checks that the operator accepts a port with this lack of protection.
fn check_insecure(settings: &NodeSettings, problem: &str) -> Result<(), ConfigError> {
    let problem = match settings.http_insecure.get()?.unwrap_or(HttpInsecure::No) {
        HttpInsecure::Yes => return Ok(()),
        HttpInsecure::WithoutKey if !settings.key_file.is_set() => return Ok(()),
        HttpInsecure::WithoutKey => format!(
            "{problem}, because the key protects only UDP. Or close the port with an empty KV_HTTP, or accept the \
             risk with KV_HTTP_INSECURE=true"
        ),
        HttpInsecure::No => format!("{problem}, or add --http-insecure if the network is trusted"),
    };
    Err(settings.http.error(&problem))
}

/// Checks the URLs for clients, and returns them as the member publishes them.
fn client_urls(urls: &[ClientUrl]) -> anyhow::Result<Vec<String>> {
    let texts: Vec<String> = urls.iter().map(ClientUrl::to_string).collect();
    urls::check_size(&texts)?;
    for url in urls.iter().filter(|url| !url.is_unix) {
        member_address(&url.address).map_err(|problem| anyhow!("has an address that {problem}"))?;
    }
    Ok(texts)
}

fn progress_interval(interval: Duration) -> anyhow::Result<Duration> {
    if !(Duration::from_millis(100)..=Duration::from_secs(24 * 3_600)).contains(&interval) {
        bail!("must be 100ms to 24h");
    }
    Ok(interval)
}

fn txn_ops(count: u64) -> anyhow::Result<usize> {
    let count_max = kv_http::Config::MAX_TXN_OPS_MAX;
    let count = usize::try_from(count).ok().filter(|count| (1..=count_max).contains(count));
    count.with_context(|| format!("must be a number from 1 to {count_max}"))
}

fn request_size(size: u64) -> anyhow::Result<usize> {
    let size_max = kv_http::Config::MAX_REQUEST_BYTES_MAX;
    let size = usize::try_from(size).ok().filter(|size| (1 << 10..=size_max).contains(size));
    size.with_context(|| format!("must be 1KiB to {}MiB, because a request is one log entry", size_max >> 20))
}

fn token(file: &Path) -> anyhow::Result<String> {
    let token = text_file::read(file, Content::Secret)?.trim().to_owned();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        bail!("must be a file with one word of visible ASCII characters");
    }
    Ok(token)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use rpc_core::driver::key_file;
    use rpc_core::security::SharedKey;

    use crate::config::{RunArgs, RunConfig};

    const CERTIFICATE: &str = include_str!("../../../../http/src/tests/localhost.pem");
    const KEY: &str = include_str!("../../../../http/src/tests/localhost.key");

    /// Loads the configuration of a node with these variables.
    fn load(variables: &[(&str, &str)]) -> Result<Option<kv_http::Config>, String> {
        let node = [("KV_ID", "1"), ("KV_MEMBERS", "1=127.0.0.1:7301"), ("KV_DATA", "data")];
        let variable = |name: &str| {
            let given = variables.iter().chain(&node).find(|(given, _)| *given == name);
            given.map(|(_, value)| (*value).to_owned())
        };
        let loaded = RunConfig::load(RunArgs::default(), variable);
        loaded.map(|config| config.http.map(|http| http.port)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_interval_of_progress_notices_has_units_and_bounds() {
        let interval_ms = |text| {
            let config = load(&[("KV_HTTP", "127.0.0.1:2379"), ("KV_HTTP_PROGRESS_INTERVAL", text)])?;
            Ok::<_, String>(config.unwrap().progress_interval.as_millis())
        };
        assert_eq!(["", "250ms", "10m"].map(interval_ms), [Ok(5_000), Ok(250), Ok(600_000)]);
        assert!(interval_ms("0").unwrap_err().ends_with("must be 100ms to 24h"));
        assert!(interval_ms("soon").unwrap_err().ends_with(kv_client::period::FORM));
    }

    #[test]
    fn there_is_no_port_unless_it_is_asked_for() {
        assert!(load(&[]).unwrap().is_none());
        assert!(load(&[("KV_HTTP", ""), ("KV_HTTP_INSECURE", "true")]).unwrap().is_none());
        let config = load(&[("KV_HTTP", "127.0.0.1:2379")]).unwrap().unwrap();
        assert_eq!((config.listen.port(), config.token, config.url), (2379, None, None));
        let http_insecure = Some("true".to_owned());
        let typed = RunConfig::load(RunArgs { http_insecure, ..RunArgs::default() }, |name| {
            [("KV_ID", "1"), ("KV_MEMBERS", "1=127.0.0.1:7301")]
                .into_iter()
                .find_map(|(given, value)| (given == name).then(|| value.to_owned()))
        });
        let error = typed.unwrap_err().to_string();
        assert!(error.ends_with("(from --http-insecure) has no effect without --http IP:PORT"), "{error}");
    }

    #[test]
    fn a_key_does_not_leave_the_port_of_compose_open() {
        let compose = include_str!("../../../../../docker-compose.yml");
        let setting = |name: &'static str| {
            let value = compose.lines().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(": "));
            (name, value.unwrap().trim_matches('"'))
        };
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        key_file::write(&file, &SharedKey::new([7; 32])).unwrap();
        let key = ("KV_KEY_FILE", file.to_str().unwrap());
        let load_with = |changes: &[(&str, &str)]| {
            load(&[changes, &["KV_HTTP", "KV_HTTP_INSECURE"].map(setting)].concat())
        };
        let url = ("KV_HTTP_ADVERTISE", "http://node1:7380");

        assert!(load_with(&[url]).unwrap().is_some());
        let error = load_with(&[url, key]).map(drop).unwrap_err();
        assert!(error.contains("the key protects only UDP"), "{error}");
        for way_out in [("KV_HTTP", ""), ("KV_HTTP", "127.0.0.1:7380"), ("KV_HTTP_INSECURE", "true")] {
            load_with(&[url, key, way_out]).unwrap();
        }
    }

    #[test]
    fn a_port_for_other_machines_needs_protection_and_a_url() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str, mode| {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            path.display().to_string()
        };
        let certificate = file("cert", &format!("\u{feff}{CERTIFICATE}"), 0o644);
        let key = file("key", KEY, 0o600);
        let locked = file("locked", "-----BEGIN ENCRYPTED PRIVATE KEY-----", 0o600);
        let (token, words) = (file("token", "\u{feff}secret\r\n", 0o600), file("words", "two words", 0o600));
        let open_token = file("open", "secret", 0o644);
        let anywhere = ("KV_HTTP", "0.0.0.0:2379");
        let url = ("KV_HTTP_ADVERTISE", "https://kv1.example:2379/");
        let (certificate, key) = (("KV_HTTP_TLS_CERT", &*certificate), ("KV_HTTP_TLS_KEY", &*key));
        let with_token = ("KV_HTTP_TOKEN_FILE", &*token);

        let config = load(&[anywhere, url, with_token, certificate, key]).unwrap().unwrap();
        assert_eq!(config.token.as_deref(), Some("secret"));
        assert_eq!(config.url.as_deref(), Some("https://kv1.example:2379"));
        assert_eq!(config.hosts, ["kv1.example"]);
        assert!(config.tls.is_some());
        let authority = file("ca", include_str!("../../../../http/src/tests/authority.pem"), 0o644);
        let authority = ("KV_HTTP_CLIENT_CA", &*authority);
        let config = load(&[anywhere, url, authority, certificate, key]).unwrap().unwrap();
        assert!(config.token.is_none() && config.client_authorities.is_some());
        assert!(load(&[anywhere, url, ("KV_HTTP_INSECURE", "true")]).unwrap().unwrap().tls.is_none());

        for (variables, expected) in [
            (&[("KV_HTTP", "2379")][..], "`http` (from KV_HTTP) must be IP:PORT"),
            (&[anywhere, ("KV_HTTP_INSECURE", "true")], "add one with --http-advertise"),
            (&[anywhere, url], "add --http-insecure if the network is trusted"),
            (&[anywhere, url, with_token], "is not loopback: use --http-tls-cert and --http-tls-key"),
            (&[anywhere, url, certificate], "needs --http-tls-key"),
            (
                &[("KV_HTTP", "127.0.0.1:2380,http://0.0.0.0:2379"), url, authority, certificate, key],
                "has http://0.0.0.0:2379, which is not loopback",
            ),
            (&[("KV_HTTP_METRICS", "2381")], "`http_metrics` (from KV_HTTP_METRICS) must be IP:PORT"),
            (&[anywhere, url, key], "needs --http-tls-cert"),
            (&[anywhere, url, with_token, authority], "(from KV_HTTP_CLIENT_CA) needs --http-tls-cert"),
            (&[anywhere, url, certificate, key], "with --http-token-file or --http-client-ca"),
            (
                &[anywhere, url, certificate, key, ("KV_HTTP_CLIENT_CA", key.1)],
                "(from KV_HTTP_CLIENT_CA) has a private key, but no certificate",
            ),
            (&[anywhere, ("KV_HTTP_ADVERTISE", "kv1:2379")], "must be a URL with a port"),
            (&[anywhere, ("KV_HTTP_ADVERTISE", "http://kv1")], "has an address that must be HOST:PORT"),
            (&[anywhere, url, ("KV_HTTP_TOKEN_FILE", &words)], "one word of visible ASCII characters"),
            (&[anywhere, url, ("KV_HTTP_TOKEN_FILE", &open_token)], "(mode 644): set its mode to 0600"),
            (
                &[anywhere, url, ("KV_HTTP_TLS_CERT", key.1), ("KV_HTTP_TLS_KEY", certificate.1)],
                "(from KV_HTTP_TLS_CERT) has a private key, but no certificate",
            ),
            (&[anywhere, url, certificate, ("KV_HTTP_TLS_KEY", &locked)], "has an encrypted key"),
            (
                &[anywhere, url, certificate, ("KV_HTTP_TLS_KEY", "no-such-file")],
                "`http_tls_key` (from KV_HTTP_TLS_KEY) cannot",
            ),
        ] {
            let error = load(variables).map(|_| ()).unwrap_err();
            assert!(error.contains(expected) && error.lines().count() == 1, "{error:?} lacks {expected:?}");
        }
    }
}
