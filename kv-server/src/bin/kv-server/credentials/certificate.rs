//! Files with the TLS certificate of the HTTP port and its key. They are read again while the port serves,
//! because certificates are renewed: by certbot, which replaces files, or by Kubernetes, which changes a
//! symbolic link.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_http::{ServedCertificate, Tls, TlsError};
use rpc_core::runtime::Runtime;
use tokio::signal::unix::{self, SignalKind};

use super::text_file::{self, Content};

/// Time between two looks at the files.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// Names of the two files.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    /// `Secret` if other users must not be able to read the key.
    pub(crate) key_content: Content,
}

impl Files {
    /// Reads both files.
    ///
    /// # Errors
    /// Fails if one of them cannot be read, or if a port cannot serve with them.
    pub(crate) fn read(&self) -> Result<Tls, TlsError> {
        let certificate = text_file::read_pem(&self.certificate, Content::Public)
            .map_err(|error| TlsError::Certificate(format!("{error:#}")))?;
        let key = text_file::read_pem(&self.key, self.key_content).map_err(|error| format!("{error:#}"));
        let tls = Tls { certificate, key: key.clone().unwrap_or_default() };
        match (tls.check(), key) {
            // If the two files were exchanged, that is what the user must know.
            (Err(problem @ TlsError::Certificate(_)), _) => Err(problem),
            (_, Err(problem)) => Err(TlsError::Key(problem)),
            (checked, Ok(_)) => checked.map(|()| tls),
        }
    }

    /// Returns the sentence about a problem.
    fn sentence(&self, problem: &TlsError) -> String {
        match problem {
            TlsError::Certificate(problem) => format!("`{}` {problem}", self.certificate.display()),
            TlsError::Key(problem) => format!("`{}` {problem}", self.key.display()),
        }
    }

    /// Serves with what the files have from now on, as long as the runtime lives. `tls` is what they had when
    /// the port was opened. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// Fails if the process cannot listen for SIGHUP.
    pub(crate) fn follow(
        self,
        runtime: &Runtime,
        tls: Tls,
        served: Arc<ServedCertificate>,
    ) -> io::Result<()> {
        let mut hangup = unix::signal(SignalKind::hangup())?;
        let clock = runtime.clone();
        runtime.spawn("http certificate", async move {
            let (mut last, mut used, mut logged) = (Ok(tls.clone()), tls, None);
            loop {
                let untimely = used.untimely(clock.wall_ms());
                if let Some(problem) = untimely.filter(|_| untimely != logged) {
                    tracing::warn!("`{}` {problem}: clients refuse it", self.certificate.display());
                }
                logged = untimely;
                // SIGHUP asks for a look at once.
                let is_asked = clock.timeout(INTERVAL, hangup.recv()).await.is_ok();
                let files = self.clone();
                let reading = clock.on_thread("certificate", move || files.read());
                let Some(found) = reading.await else { continue };
                if found == last && !is_asked {
                    continue;
                }
                last = found.clone();
                match found.and_then(|tls| served.replace(&tls).map(|()| tls)) {
                    Ok(tls) => {
                        tracing::info!(file = %self.certificate.display(), "TLS certificate read again");
                        used = tls;
                    }
                    Err(problem) => {
                        tracing::warn!("the HTTP port keeps its TLS certificate: {}", self.sentence(&problem))
                    }
                }
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::process::Command;

    use rpc_core::driver::system;

    use super::*;

    #[tokio::test]
    async fn renewed_files_are_served_after_sighup() {
        let folder = tempfile::tempdir().unwrap();
        // As Kubernetes mounts a secret: the files are behind a link that changes.
        let point_to = |name: &str, certificate: &str, key: &str| {
            let secret = folder.path().join(name);
            fs::create_dir(&secret).unwrap();
            fs::write(secret.join("tls.crt"), certificate).unwrap();
            fs::write(secret.join("tls.key"), key).unwrap();
            fs::set_permissions(secret.join("tls.key"), Permissions::from_mode(0o600)).unwrap();
            symlink(&secret, folder.path().join("new")).unwrap();
            fs::rename(folder.path().join("new"), folder.path().join("data")).unwrap();
        };
        let (first, first_key) = (
            include_str!("../../../../http/src/tests/localhost.pem"),
            include_str!("../../../../http/src/tests/localhost.key"),
        );
        let (second, second_key) = (
            include_str!("../../../../http/src/tests/rsa.pem"),
            include_str!("../../../../http/src/tests/rsa.key"),
        );
        point_to("1", first, first_key);
        let data = folder.path().join("data");
        let files = Files {
            certificate: data.join("tls.crt"),
            key: data.join("tls.key"),
            key_content: Content::Secret,
        };
        let tls = files.read().unwrap();
        let served = Arc::new(ServedCertificate::new(&tls).unwrap());
        let runtime = system::runtime(tokio::runtime::Handle::current());
        files.follow(&runtime, tls, Arc::clone(&served)).unwrap();

        let before = format!("{served:?}");
        point_to("2", second, second_key);
        let id = std::process::id().to_string();
        assert!(Command::new("kill").args(["-s", "HUP", &id]).status().unwrap().success());
        let replaced = async {
            while format!("{served:?}") == before {
                runtime.sleep(Duration::from_millis(5)).await;
            }
        };
        // Without the signal, it takes longer.
        assert!(runtime.timeout(INTERVAL / 2, replaced).await.is_ok());
    }
}
