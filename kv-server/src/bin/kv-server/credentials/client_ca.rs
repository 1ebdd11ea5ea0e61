//! File with the authorities that sign the certificates of clients. It is read again while the port serves,
//! as the port's own certificate is.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_http::{ClientAuthorities, Restrictions, Revoked};
use rpc_core::runtime::Runtime;
use tokio::signal::unix::{self, SignalKind};

use super::certificate::INTERVAL;
use super::text_file::{self, Content};

/// The file, with what it had when it was read first.
#[derive(Clone, Debug)]
pub(crate) struct ClientCa {
    path: PathBuf,
    content: Vec<u8>,
    pub(crate) authorities: Arc<ClientAuthorities>,
    restrictions: Restrictions,
    /// File with the revoked certificates, which is read again too.
    revocations: Option<PathBuf>,
}

impl ClientCa {
    /// Reads the file.
    ///
    /// # Errors
    /// Fails if it cannot be read or has no certificates. The text continues a sentence that begins with the
    /// name of the file.
    pub(crate) fn read(path: PathBuf) -> anyhow::Result<Self> {
        let content = text_file::read_pem(&path, Content::Public)?;
        let authorities = Arc::new(ClientAuthorities::new(&content).map_err(anyhow::Error::msg)?);
        Ok(Self { path, content, authorities, restrictions: Restrictions::default(), revocations: None })
    }

    /// Refuses some certificates of these authorities.
    pub(crate) fn restricted(self, restrictions: Restrictions, revocations: Option<PathBuf>) -> Self {
        self.authorities.restrict(restrictions.clone());
        Self { restrictions, revocations, ..self }
    }

    /// Trusts the authorities that the file has from now on, as long as the runtime lives. Must be called in a
    /// tokio runtime.
    ///
    /// # Errors
    /// Fails if the process cannot listen for SIGHUP.
    pub(crate) fn follow(self, runtime: &Runtime) -> io::Result<()> {
        if let Some(file) = self.revocations.clone() {
            runtime.spawn("http revocations", self.clone().follow_revocations(runtime.clone(), file));
        }
        let mut hangup = unix::signal(SignalKind::hangup())?;
        let clock = runtime.clone();
        runtime.spawn("http client authorities", async move {
            let Self { path, content, authorities, .. } = self;
            let mut last = Ok(content);
            loop {
                // SIGHUP asks for a look at once.
                let is_asked = clock.timeout(INTERVAL, hangup.recv()).await.is_ok();
                let Some(found) = read_on_thread(&clock, &path, read_public).await else { continue };
                if found == last && !is_asked {
                    continue;
                }
                match found.as_ref().map_err(Clone::clone).and_then(|file| authorities.replace(file)) {
                    Ok(()) => tracing::info!(file = %path.display(), "client authorities read again"),
                    Err(problem) => {
                        let file = path.display();
                        tracing::warn!("the HTTP port keeps its client authorities: `{file}` {problem}");
                    }
                }
                last = found;
            }
        });
        Ok(())
    }

    async fn follow_revocations(self, runtime: Runtime, file: PathBuf) {
        let mut last = Ok(self.restrictions.revoked.clone());
        loop {
            runtime.sleep(REVOCATIONS_INTERVAL).await;
            let Some(found) = read_on_thread(&runtime, &file, read_revoked).await else { continue };
            if found == last {
                continue;
            }
            match found.clone() {
                Ok(revoked) => {
                    self.authorities.restrict(Restrictions { revoked, ..self.restrictions.clone() });
                    tracing::info!(file = %file.display(), "revoked client certificates read again");
                }
                Err(problem) => {
                    tracing::warn!("the HTTP port keeps its revocation list: `{}` {problem}", file.display())
                }
            }
            last = found;
        }
    }
}

/// Reads a revocation list. The error continues a sentence that begins with the name of the file.
pub(crate) fn read_revoked(file: &Path) -> Result<Revoked, String> {
    Ok(Revoked::read(&read_public(file)?)?)
}

fn read_public(file: &Path) -> Result<Vec<u8>, String> {
    text_file::read_pem(file, Content::Public).map_err(|error| format!("{error:#}"))
}

/// A file system that hangs must not stop the connections of a worker.
async fn read_on_thread<T: Send + 'static>(
    runtime: &Runtime,
    file: &Path,
    read: fn(&Path) -> T,
) -> Option<T> {
    let file = file.to_owned();
    runtime.on_thread("client ca", move || read(&file)).await
}

/// Time between two readings of a revocation list. etcd reads it for each connection.
const REVOCATIONS_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use rpc_core::driver::system;

    use super::*;

    #[tokio::test]
    async fn other_authorities_are_trusted_after_sighup() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        fs::write(&path, include_str!("../../../../http/src/tests/authority.pem")).unwrap();
        let file = ClientCa::read(path.clone()).unwrap();
        let authorities = Arc::clone(&file.authorities);
        let runtime = system::runtime(tokio::runtime::Handle::current());
        file.follow(&runtime).unwrap();

        let before = format!("{authorities:?}");
        fs::write(&path, include_str!("../../../../http/src/tests/rsa.pem")).unwrap();
        let id = std::process::id().to_string();
        assert!(Command::new("kill").args(["-s", "HUP", &id]).status().unwrap().success());
        let replaced = async {
            while format!("{authorities:?}") == before {
                runtime.sleep(Duration::from_millis(5)).await;
            }
        };
        // Without the signal, it takes longer.
        assert!(runtime.timeout(INTERVAL / 2, replaced).await.is_ok());
    }
}
