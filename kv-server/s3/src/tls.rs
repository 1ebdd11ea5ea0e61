//! Authorities for the certificates of stores and proxies.

use std::sync::Arc;
use std::{fs, io};

use kv_x509::{Authorities, ServerVerifier, provider};
use rpc_core::driver::text_file;
use rustls_native_certs::{load_certs_from_paths, load_native_certs};
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::environment::Environment;
use crate::failure::invalid;

const FOLDERS: &str = "SSL_CERT_DIR";
const VARIABLES: [&str; 4] = ["SSL_CERT_FILE", FOLDERS, "AWS_CA_BUNDLE", "CURL_CA_BUNDLE"];

pub(crate) fn config(environment: &Environment) -> io::Result<Arc<ClientConfig>> {
    // An operator who names the authorities does not want to trust others.
    let named = VARIABLES.into_iter().find_map(|name| Some((name, environment.get(name)?)));
    let listed = if named.is_some() { named_certificates(environment) } else { load_native_certs().certs };
    let mut roots = Authorities::from_bundle(&listed);
    if roots.is_empty() {
        if let Some((name, path)) = named {
            return Err(invalid(format!("{name} names {path}, which has no readable certificate")));
        }
        // The system has no authorities, as in our image.
        roots = Authorities::from_anchors(webpki_roots::TLS_SERVER_ROOTS).map_err(io::Error::other)?;
    }

    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::AnyName(roots)))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

fn named_certificates(environment: &Environment) -> Vec<CertificateDer<'static>> {
    let mut certificates = Vec::new();
    for name in VARIABLES {
        let Some(value) = environment.get(name) else { continue };
        if name == FOLDERS {
            for folder in std::env::split_paths(value) {
                certificates.extend(load_certs_from_paths(None, Some(&folder)).certs);
            }
        } else if let Ok(file) = fs::read(value) {
            certificates.extend(CertificateDer::pem_slice_iter(&text_file::decode_pem(file)).flatten());
        }
    }
    certificates
}
