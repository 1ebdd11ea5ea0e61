//! Sources of the keys that sign requests.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider, StaticCredentialProvider};
use parking_lot::Mutex;
use rpc_core::driver::text_file;

use crate::address::Address;
use crate::environment::Environment;
use crate::failure::{Sentence, invalid};

const FILE_SIZE_MAX: u64 = 1024 * 1024;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";

const WEB_IDENTITY: &[(&str, AmazonS3ConfigKey)] = &[
    ("AWS_WEB_IDENTITY_TOKEN_FILE", AmazonS3ConfigKey::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", AmazonS3ConfigKey::RoleArn),
    ("AWS_ROLE_SESSION_NAME", AmazonS3ConfigKey::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", AmazonS3ConfigKey::StsEndpoint),
];

/// Variables by which ECS and EKS Pod Identity name their metadata service.
const CONTAINER: &[(&str, AmazonS3ConfigKey)] = &[
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", AmazonS3ConfigKey::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", AmazonS3ConfigKey::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", AmazonS3ConfigKey::ContainerAuthorizationTokenFile),
];

/// Returns a builder that has credentials. One without them asks the cloud's metadata service, so this fails instead
/// unless the address allows that.
pub(crate) fn builder(
    address: &Address,
    file: Option<&Path>,
    environment: &Environment,
) -> io::Result<AmazonS3Builder> {
    if address.has_instance_credentials {
        if file.is_some() {
            return Err(invalid("credentials=instance cannot be combined with backup_credentials_file"));
        }
        return Ok(builder_with(CONTAINER, environment));
    }
    if let Some(path) = file {
        let file =
            CredentialsFile { path: path.into(), profile: environment.get("AWS_PROFILE").map(String::from) };
        file.read()?;
        return Ok(AmazonS3Builder::new().with_credentials(Arc::new(file)));
    }
    if environment.get(KEY_ID).is_some() || environment.get(SECRET_KEY).is_some() {
        let credential =
            credential(environment).map_err(|fault| invalid(format!("the environment {fault}")))?;
        return Ok(
            AmazonS3Builder::new().with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
        );
    }
    if environment.get("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() && environment.get("AWS_ROLE_ARN").is_some() {
        return Ok(builder_with(WEB_IDENTITY, environment));
    }
    Err(invalid(
        "S3 needs credentials: set backup_credentials_file, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add \
         credentials=instance to the address to use the role of this machine",
    ))
}

fn builder_with(settings: &[(&str, AmazonS3ConfigKey)], environment: &Environment) -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::new();
    for (name, key) in settings {
        if let Some(value) = environment.get(name) {
            builder = builder.with_config(*key, value);
        }
    }
    builder
}

/// Returns the keys among `variables`. An error is a sentence without its subject.
fn credential(variables: &Environment) -> Result<AwsCredential, String> {
    for name in [KEY_ID, SECRET_KEY, SESSION_TOKEN] {
        // The signer panics on a value that cannot be part of a header.
        if variables.get(name).is_some_and(|value| !value.bytes().all(|byte| (b' '..=b'~').contains(&byte))) {
            return Err(format!("has a character in {name} that is not printable ASCII"));
        }
    }
    let required = |name| variables.get(name).map(String::from).ok_or_else(|| format!("has no {name}"));
    Ok(AwsCredential {
        key_id: required(KEY_ID)?,
        secret_key: required(SECRET_KEY)?,
        token: variables.get(SESSION_TOKEN).map(String::from),
    })
}

/// Provider that remembers the keys it hands out, so that they can be removed from the store's messages.
#[derive(Debug)]
pub(crate) struct RecordingProvider {
    source: AwsCredentialProvider,
    /// The current keys, then the previous ones, which a request in flight may still use.
    recent: Mutex<Vec<Arc<AwsCredential>>>,
}

impl RecordingProvider {
    pub(crate) fn new(source: AwsCredentialProvider) -> Self {
        Self { source, recent: Mutex::default() }
    }

    pub(crate) fn secrets(&self) -> Vec<String> {
        let mut secrets = Vec::new();
        for credential in self.recent.lock().iter() {
            secrets.push(credential.key_id.clone());
            secrets.push(credential.secret_key.clone());
            secrets.extend(credential.token.clone());
        }
        secrets
    }
}

impl CredentialProvider for RecordingProvider {
    type Credential = AwsCredential;

    fn get_credential<'a: 'b, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<AwsCredential>>>
    where
        Self: 'b,
    {
        Box::pin(async move {
            let credential = self.source.get_credential().await?;
            let mut recent = self.recent.lock();
            if recent.first() != Some(&credential) {
                recent.insert(0, Arc::clone(&credential));
                recent.truncate(2);
            }
            Ok(credential)
        })
    }
}

/// File in the format of `~/.aws/credentials`, or with the environment variables as `NAME=VALUE` lines.
#[derive(Debug)]
struct CredentialsFile {
    path: PathBuf,
    /// Section to use. Without it, the only section is used, or else `default`.
    profile: Option<String>,
}

impl CredentialsFile {
    fn read(&self) -> io::Result<AwsCredential> {
        let path = self.path.display();
        let mut content = Vec::new();
        if let Err(error) =
            File::open(&self.path).and_then(|file| file.take(FILE_SIZE_MAX).read_to_end(&mut content))
        {
            // Without the path, which may be the keys themselves.
            return Err(invalid(format!(
                "cannot read the S3 credentials in backup_credentials_file: {error}"
            )));
        }
        let text = text_file::decode(&content, None)
            .map_err(|error| invalid(format!("cannot read the S3 credentials in {path}: {error}")))?;
        let sections = sections(&text);
        let profile = match (&self.profile, sections.keys().next()) {
            // Lines outside of any section apply whatever the profile is.
            (_, Some(only)) if sections.len() == 1 && (only.is_empty() || self.profile.is_none()) => only,
            (Some(profile), _) => profile,
            (None, _) => "default",
        };
        let credential = match sections.get(profile) {
            Some(section) => credential(section),
            None if sections.is_empty() => Err(format!("has no {KEY_ID}")),
            None => Err(format!("has no section [{profile}]")),
        };
        credential.map_err(|fault| invalid(format!("the S3 credentials file {path} {fault}")))
    }
}

impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    // Reading the file costs far less than the request, and picks up rotated keys.
    fn get_credential<'a: 'b, 'b>(&'a self) -> BoxFuture<'b, object_store::Result<Arc<AwsCredential>>>
    where
        Self: 'b,
    {
        Box::pin(async move {
            match self.read() {
                Ok(credential) => Ok(Arc::new(credential)),
                Err(error) => {
                    let source = Box::new(Sentence { kind: error.kind(), text: error.to_string() });
                    Err(object_store::Error::Generic { store: "S3", source })
                }
            }
        })
    }
}

/// Returns the settings of each section, with their names in upper case. Those before the first section are under "".
fn sections(text: &str) -> BTreeMap<String, Environment> {
    let mut sections = BTreeMap::<String, Environment>::new();
    let mut section = "";
    for line in text.lines().map(str::trim) {
        if line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.trim().trim_start_matches("profile ");
        } else if let Some((name, value)) = line.trim_start_matches("export ").split_once('=') {
            let settings = sections.entry(section.into()).or_default();
            settings.0.insert(name.trim().to_ascii_uppercase(), unquote(value.trim()).into());
        }
    }
    sections
}

fn unquote(value: &str) -> &str {
    for quote in ['"', '\''] {
        if let Some(inner) = value.strip_circumfix(quote, quote) {
            return inner;
        }
    }
    value
}
