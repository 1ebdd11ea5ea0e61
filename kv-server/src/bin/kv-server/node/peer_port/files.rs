//! Files of peer TLS. They are read again while the node runs, so that new certificates need no restart.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kv_http::peers::{PeerPort, PeerTls, PeerTrust, Roots};
use kv_http::{Restrictions, Tls, TlsError, TlsRules};
use rpc_core::runtime::Runtime;

use crate::credentials::certificate::Files;
use crate::credentials::client_ca::read_revoked;
use crate::credentials::text_file::{self, Content};

/// Sources of [`PeerTls`].
#[derive(Clone)]
pub(crate) struct PeerFiles {
    pub(crate) own: Own,
    /// Certificate with which the node connects, if it is another one.
    pub(crate) client: Option<Files>,
    pub(crate) authorities: Option<PathBuf>,
    pub(crate) revocations: Option<PathBuf>,
    pub(crate) checks_clients: bool,
    pub(crate) checks_addresses: bool,
    /// Allowed names.
    pub(crate) restrictions: Restrictions,
    pub(crate) rules: TlsRules,
}

/// Certificate of the node.
#[derive(Clone)]
pub(crate) enum Own {
    Files(Files),
    SelfSigned(Tls),
}

/// File that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unusable {
    /// Flag of etcd that names it.
    pub(crate) flag: &'static str,
    /// Continues a sentence that begins with the flag.
    pub(crate) problem: String,
}

impl PeerFiles {
    /// Returns whether only a certificate of the operator's own authorities lets a member in.
    pub(crate) fn authenticates(&self) -> bool {
        self.authorities.is_some()
    }

    pub(crate) fn load(&self) -> Result<PeerTrust, Unusable> {
        self.trust(self.read()?)
    }

    /// Passes changes of the files to `port`, as long as the process lives.
    pub(super) fn follow(self, runtime: &Runtime, port: PeerPort) {
        // On a thread, because a file system that hangs must not delay requests.
        runtime.spawn_thread("peer certificates", async move {
            // The files may have changed since they were loaded.
            let mut last = None;
            loop {
                let found = self.read();
                if last.as_ref() != Some(&found) {
                    self.replace(&port, found.clone(), last.is_some());
                    last = Some(found);
                }
                #[expect(
                    clippy::disallowed_methods,
                    reason = "a timer panics if its runtime ends before this thread"
                )]
                std::thread::sleep(INTERVAL);
            }
        });
    }

    fn replace(&self, port: &PeerPort, found: Result<PeerTls, Unusable>, is_news: bool) {
        match found.and_then(|settings| self.trust(settings)) {
            Ok(trust) => {
                port.set_trust(trust);
                if is_news {
                    tracing::info!("peer certificates read again");
                }
            }
            Err(Unusable { flag, problem }) => {
                tracing::warn!("the node keeps its peer certificates: --{flag} {problem}")
            }
        }
    }

    fn trust(&self, settings: PeerTls) -> Result<PeerTrust, Unusable> {
        PeerTrust::new(settings, &self.rules)
            .map_err(|problem| Unusable { flag: "peer-trusted-ca-file", problem })
    }

    fn read(&self) -> Result<PeerTls, Unusable> {
        let server = match &self.own {
            Own::Files(files) => read_pair(files, "peer-cert-file", "peer-key-file")?,
            Own::SelfSigned(tls) => tls.clone(),
        };
        let client = match &self.client {
            Some(files) => read_pair(files, "peer-client-cert-file", "peer-client-key-file")?,
            None => server.clone(),
        };
        let roots = match (&self.authorities, &self.own) {
            (Some(file), _) => Roots::File(read_authorities(file)?),
            (None, Own::Files(_)) => Roots::System,
            (None, Own::SelfSigned(_)) => Roots::Any,
        };
        let revoked = self.revocations.as_deref().map(read_revoked).transpose();
        let revoked = revoked.map_err(|problem| Unusable { flag: "peer-crl-file", problem })?;
        Ok(PeerTls {
            server,
            client,
            roots,
            checks_clients: self.checks_clients,
            checks_addresses: self.checks_addresses,
            restrictions: Restrictions { revoked: revoked.unwrap_or_default(), ..self.restrictions.clone() },
        })
    }
}

fn read_pair(files: &Files, of_certificate: &'static str, of_key: &'static str) -> Result<Tls, Unusable> {
    files.read().map_err(|error| match error {
        TlsError::Certificate(problem) => Unusable { flag: of_certificate, problem },
        TlsError::Key(problem) => Unusable { flag: of_key, problem },
    })
}

fn read_authorities(file: &Path) -> Result<Vec<u8>, Unusable> {
    let unusable = |error| Unusable { flag: "peer-trusted-ca-file", problem: format!("{error:#}") };
    text_file::read_pem(file, Content::Public).map_err(unusable)
}

/// Time between two readings.
const INTERVAL: Duration = Duration::from_secs(1);
