//! Protection of the traffic between members, from etcd's flags for peer TLS and from the key file.
//!
//! As in etcd, the scheme of the peer URL decides whether a member takes plain traffic, so that TLS can be turned on
//! member by member. One case differs: with a key file and any flag for peer TLS, a member takes none, whatever
//! the scheme is, unless the folder has run with plain traffic before.

use std::io;
use std::path::{Path, PathBuf};

use kv_client::shell;
use kv_http::peers::{PeerConfig, PeerTrust, Plain};
use kv_http::{ClientAuthorities, Restrictions};
use kv_server_cluster::data_dir::Volume;
use kv_server_cluster::data_dir::names::PLAIN_PEERS;
use kv_server_cluster::data_dir::real::Directory;

use super::given::Given;
use super::peers::Peers;
use super::table::{self, Treatment};
use super::{clients, key, self_signed};
use crate::commands::keygen;
use crate::config::settings::{ConfigError, Label, Setting};
use crate::config::typed::NodeSettings;
use crate::credentials::certificate::Files;
use crate::credentials::text_file::Content;
use crate::node::peer_port::PeerSettings;
use crate::node::peer_port::files::{Own, PeerFiles, Unusable};
use crate::process::exit::Exit;
use crate::process::runtime;

pub(super) struct Protection {
    /// Key file that the flags lead to.
    key_file: Option<PathBuf>,
    /// The node has a key file, also if `KV_KEY_FILE` names it.
    has_key: bool,
    /// The node is the first of its cluster, and makes a key file.
    makes_key: bool,
    certificates: Option<(PeerFiles, PeerTrust)>,
    plain: Plain,
    pub(super) warnings: Vec<String>,
}

impl Protection {
    /// Reads the flags and their files. `has_named_key` is true if `KV_KEY_FILE` is set.
    pub(super) fn new(
        given: &Given,
        peers: &Peers,
        data: &Path,
        has_named_key: bool,
    ) -> Result<Self, ConfigError> {
        let flag = flag_for_tls(given)?;
        let key_file = flag.filter(|_| !has_named_key).and_then(|_| key::find(given, data));
        let has_key = has_named_key || key_file.is_some();
        let is_first = flag.is_some() && !has_key && peers.is_first();

        let mut warnings = Vec::new();
        let certificates = match certificates(given) {
            Ok(found) => found,
            // The key protects the traffic without them.
            Err(problem) if has_key => {
                warnings.push(format!("only members with the key file get in, because {problem}"));
                None
            }
            Err(problem) => return Err(problem),
        };
        let authenticates = certificates.as_ref().is_some_and(|(files, _)| files.authenticates());
        // Such a certificate proves nothing, so it must not take the place of a key that does.
        let certificates = certificates.filter(|_| authenticates || !has_key);
        let makes_key = is_first && (authenticates || certificates.is_none());

        let was_plain = !has_named_key && data.join(PLAIN_PEERS).exists();
        let plain = match (peers.is_tls, (has_key || makes_key) && !was_plain) {
            (_, true) => Plain::Never,
            (true, false) => Plain::Outgoing,
            (false, false) => Plain::Both,
        };
        if let Some(flag) = flag.filter(|_| certificates.is_none() && !has_key && !makes_key && peers.is_tls)
        {
            return Err(given.error(flag, &lacks_both(given, data)));
        }
        if plain == Plain::Both && flag.is_some() {
            warnings.push(
                "the peer URL has http://, so members still get in without a certificate or a key".to_owned(),
            );
        }
        Ok(Self { key_file, has_key, makes_key, certificates, plain, warnings })
    }

    /// Sets the settings of the UDP socket.
    pub(super) fn translate(&self, given: &Given, settings: &mut NodeSettings) -> Result<(), Exit> {
        // Without certificates, a socket cannot have both plain traffic and a key.
        let is_plain = self.certificates.is_none() && self.plain == Plain::Both;
        match &self.key_file {
            _ if is_plain => settings.insecure = given.setting("listen-peer-urls", Some(true)),
            Some(file) => settings.key_file = key_setting(file),
            None => settings.private_key = Some(runtime::run(async |runtime| Ok(keygen::random(&runtime)))?),
        }
        // Calls of clients on a peer port that anyone reaches would bypass users and client certificates.
        let lets_anyone_in = self.certificates.as_ref().is_some_and(|(files, _)| !files.authenticates());
        if lets_anyone_in || self.plain == Plain::Both {
            settings.members_only = given.setting("listen-peer-urls", Some(true));
        }
        Ok(())
    }

    /// Creates the key file of a first member, and returns whether that has changed the settings.
    pub(super) fn make_key(
        &self,
        given: &Given,
        data: &Path,
        settings: &mut NodeSettings,
    ) -> Result<bool, Exit> {
        if self.makes_key {
            settings.key_file = key_setting(&key::create(given, data)?);
        }
        Ok(self.makes_key)
    }

    /// Adds a warning if others than members pass the check of peer certificates.
    pub(super) fn warn_of_exposure(&mut self, clients: Option<&ClientAuthorities>) -> Result<(), Exit> {
        if let Some((_, trust)) = &self.certificates {
            let wall_ms = runtime::run(async |runtime| Ok(runtime.wall_ms()))?;
            self.warnings.extend(trust.exposure(clients, wall_ms).map(str::to_owned));
        }
        Ok(())
    }

    pub(super) fn takes_plain(&self) -> bool {
        self.plain == Plain::Both
    }

    pub(super) fn into_port(self, peers: &Peers) -> PeerSettings {
        let (files, trust) = self.certificates.unzip();
        let port = PeerConfig { listen: peers.listen, trust, plain: self.plain };
        PeerSettings { port, files, urls: peers.urls.clone(), has_shared_key: self.has_key }
    }
}

/// Records whether the node takes plain traffic.
pub(super) fn mark(data: &Path, takes_plain: bool) -> io::Result<()> {
    let folder = Directory::at(data);
    match (takes_plain, folder.size(PLAIN_PEERS).is_some()) {
        (true, false) => {
            folder.write(PLAIN_PEERS, "This member takes plain traffic while its peer URL has http://.\n")
        }
        (true, true) => Ok(()),
        (false, _) => folder.remove(PLAIN_PEERS),
    }
}

fn key_setting(file: &Path) -> Setting<PathBuf> {
    Setting::new(Some(file.to_owned()), Label::new("key_file").with_text(&file.display().to_string(), None))
}

fn lacks_both(given: &Given, data: &Path) -> String {
    let file = key::places(given, data)[0].display().to_string();
    format!(
        "asks for TLS between members, which needs --peer-cert-file and --peer-key-file, or --peer-auto-tls, or the same \
         key on all members (`kv-server keygen --out {}`)",
        shell::quote(&file)
    )
}

/// Returns a flag that asks for TLS between members, if there is one.
fn flag_for_tls(given: &Given) -> Result<Option<&'static str>, ConfigError> {
    for flag in table::flags().filter(|flag| flag.row.treatment == Treatment::PeerTls) {
        if given.is_active(flag)? {
            return Ok(Some(flag.name));
        }
    }
    let has_https = |name: &&str| given.text(name).is_some_and(|urls| urls.contains("https://"));
    let with_urls = ["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"];
    Ok(with_urls.into_iter().find(has_https))
}

fn certificates(given: &Given) -> Result<Option<(PeerFiles, PeerTrust)>, ConfigError> {
    let own = match pair(given, "peer-cert-file", "peer-key-file")? {
        Some(files) => Own::Files(files),
        None if given.is_on("peer-auto-tls")? => {
            let made = self_signed::create(vec!["localhost".to_owned()]);
            Own::SelfSigned(
                made.map_err(|error| given.error("peer-auto-tls", &format!("has failed: {error}")))?,
            )
        }
        None => return Ok(None),
    };
    // With a certificate that it makes itself, etcd drops all other settings of peer TLS.
    let is_self_signed = matches!(own, Own::SelfSigned(_));
    let path = |flag| given.text(flag).filter(|_| !is_self_signed).map(PathBuf::from);
    let names = |flag| given.list(flag).into_iter().map(str::to_owned).collect();
    let authorities = path("peer-trusted-ca-file");
    let files = PeerFiles {
        client: pair(given, "peer-client-cert-file", "peer-client-key-file")?,
        checks_clients: authorities.is_some() || given.is_on("peer-client-cert-auth")?,
        checks_addresses: !given.is_on("peer-skip-client-san-verification")?,
        restrictions: Restrictions {
            common_names: names("peer-cert-allowed-cn"),
            hosts: names("peer-cert-allowed-hostname"),
            ..Restrictions::default()
        },
        revocations: path("peer-crl-file"),
        rules: clients::tls_rules(given)?,
        authorities,
        own,
    };
    let trust = files.load().map_err(|Unusable { flag, problem }| given.error(flag, &problem))?;
    Ok(Some((files, trust)))
}

fn pair(given: &Given, certificate: &str, key: &str) -> Result<Option<Files>, ConfigError> {
    match (given.text(certificate), given.text(key)) {
        (Some(certificate), Some(key)) => {
            Ok(Some(Files { certificate: certificate.into(), key: key.into(), key_content: Content::Public }))
        }
        (Some(_), None) => Err(given.error(certificate, &format!("needs --{key}"))),
        // Alone, it only says where the key file is.
        (None, _) => Ok(None),
    }
}
