//! Variables that nearly spell a protection.
//!
//! Unknown `KV_*` variables cannot be errors, because the client and container systems have their own. But a node that
//! ignores `KV_KEYFILE` serves without a key, and nothing shows that.

use super::settings::{ConfigError, variable_name};
use super::typed::{NAMES, NodeSettings};

/// Setting whose absence exposes or endangers the data.
struct Protection {
    name: &'static str,
    /// Other names that people try, as [`stem`] returns them.
    guesses: &'static [&'static str],
    is_set: fn(&NodeSettings) -> bool,
}

macro_rules! protections {
    ($($name:ident: $guesses:expr,)*) => {
        &[$(Protection { name: stringify!($name), guesses: &$guesses, is_set: |settings| settings.$name.is_set() }),*]
    };
}

// `KV_TOKEN` and `KV_TOKEN_FILE` belong to the client.
const PROTECTIONS: &[Protection] = protections! {
    key_file: ["clusterkey", "encryptionkey"],
    members_only: ["onlymembers"],
    strict_auth: ["authstrict"],
    http_token_file: ["accesstoken", "authtoken", "httpauthtoken"],
    http_tls_cert: ["cert", "tlscert", "httpcert", "httptlscertificate"],
    http_tls_key: ["tlskey", "httpkey"],
    http_client_ca: ["clientca", "httpca", "tlsclientca", "httptlsca", "httptlsclientca"],
    audit_file: ["auditlog"],
    quota_file: [],
    evidence_dir: [],
    backup_to: [],
    backup_key_file: [],
    cluster_token: [],
    format_level_max: ["maxformatlevel"],
};

/// Checks that none of these variables is meant for a protection that the node lacks.
pub(crate) fn check(
    settings: &NodeSettings,
    variables: impl IntoIterator<Item = String>,
) -> Result<(), ConfigError> {
    for variable in variables {
        if let Some(protection) = resembled(&variable).filter(|protection| !(protection.is_set)(settings)) {
            let problem = format!(
                "is not set, and the variable {variable} is no setting: use {}, or unset it",
                variable_name(protection.name)
            );
            return Err(ConfigError::new(protection.name, &problem));
        }
    }
    Ok(())
}

/// Returns the variables of this process that nearly spell a protection. An empty one counts as not set.
pub(crate) fn in_environment() -> impl Iterator<Item = String> {
    let set = std::env::vars_os().filter(|(_, value)| !value.to_string_lossy().trim().is_empty());
    set.filter_map(|(name, _)| name.into_string().ok()).filter(|name| resembled(name).is_some())
}

/// Returns the protection that a variable spells most nearly, unless it is a setting or resembles none.
fn resembled(variable: &str) -> Option<&'static Protection> {
    if NAMES.iter().any(|name| variable_name(name) == variable) {
        return None;
    }
    let lowercase = variable.to_ascii_lowercase();
    let given = letters(lowercase.strip_prefix("kv")?.strip_prefix(['_', '-', '.'])?);
    let given = given.strip_prefix("server").unwrap_or(&given);

    let distance = |protection: &Protection| {
        let name = letters(protection.name);
        let stems = protection.guesses.iter().copied().chain([stem(&name)]);
        let of_stems = stems.filter_map(|wanted| typos(stem(given), wanted));
        of_stems.chain(typos(given, &name)).min()
    };
    let near = PROTECTIONS.iter().filter_map(|protection| Some((distance(protection)?, protection)));
    near.min_by_key(|(distance, _)| *distance).map(|(_, protection)| protection)
}

fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).collect()
}

/// Removes the ends that people add to the name of a file's setting, or leave out.
fn stem(letters: &str) -> &str {
    letters.trim_end_matches("path").trim_end_matches("name").trim_end_matches("file")
}

/// Returns the number of typing errors that turn `wanted` into `given`, if they are few for its length.
fn typos(given: &str, wanted: &str) -> Option<usize> {
    const LETTERS_PER_TYPO: usize = 6;
    Some(strsim::osa_distance(given, wanted)).filter(|count| *count <= wanted.len() / LETTERS_PER_TYPO)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RunArgs;

    #[test]
    fn a_near_miss_names_its_protection() {
        for (name, variables) in [
            (
                "key_file",
                "KV_KEYFILE KV_KEY KV_KEY_PATH KV_KEY_FILE_PATH KV_KEY_FIEL KV_KEYS_FILE kv_key_file",
            ),
            ("key_file", "KV_CLUSTER_KEY KV_CLUSTER_KEY_FILE KV_SERVER_KEY_FILE KV-KEY-FILE KV__KEY_FILE"),
            ("http_token_file", "KV_HTTP_TOKEN KV_HTTP_TOKENFILE KV_HTTPS_TOKEN_FILE KV_HTTP_TOKN_FILE"),
            ("http_client_ca", "KV_HTTP_CLIENT_CA_FILE KV_CLIENT_CA KV_HTTP_CLIENTCA KV_HTTP_TLS_CA"),
            ("http_tls_cert", "KV_TLS_CERT KV_HTTP_TLS_CERT_FILE KV_HTTP_TLS_CRT"),
            ("http_tls_key", "KV_TLS_KEY_FILE KV_HTTP_KEY"),
            ("members_only", "KV_MEMBER_ONLY KV_MEMBERSONLY"),
            ("audit_file", "KV_AUDIT KV_AUDIT_LOG"),
            ("backup_key_file", "KV_BACKUP_KEY"),
            ("backup_to", "KV_BACKUPS_TO"),
        ] {
            for variable in variables.split(' ') {
                assert_eq!(resembled(variable).map(|protection| protection.name), Some(name), "{variable}");
            }
        }
    }

    #[test]
    fn variables_of_other_programs_are_left_alone() {
        let of_client = "KV_ENDPOINTS KV_TIMEOUT KV_OUTPUT KV_TOKEN KV_TOKEN_FILE KV_CLIENT_CONFIG KV_CHOWN_DIRS KV_LEASE \
                         KV_LOCK_KEY KV_LOCK_TOKEN KV_WATCH_KEY KV_WATCH_KEY_B64";
        let unrelated = "KV_CONFIG KV_SERVER KV_VERSION KV_URL KV_REST_API_TOKEN KV_HTTP_PORT_1 KVM_KEY_FILE KEY_FILE KV_";
        let mut variables: Vec<String> =
            [of_client, unrelated].join(" ").split(' ').map(str::to_owned).collect();
        // Kubernetes and Docker's links add these for each service.
        let services =
            ["KV", "KV_HTTP", "KV_MEMBERS", "KV_CLIENT", "KV_KEY", "KV_BACKUP", "KV_AUDIT", "KV_TLS"];
        for service in services {
            let ends = ["PORT", "SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_CLIENT", "PORT_2379_TCP_ADDR"];
            variables.extend(ends.map(|end| format!("{service}_{end}")));
        }
        variables.extend(NAMES.iter().copied().map(variable_name));

        assert_eq!(check(&NodeSettings::default(), variables), Ok(()));
    }

    #[test]
    fn a_node_that_has_the_protection_starts() {
        let variables = || ["KV_HTTP_TOKEN".to_owned()];
        let error = check(&NodeSettings::default(), variables()).unwrap_err().to_string();
        assert!(
            error.ends_with("KV_HTTP_TOKEN is no setting: use KV_HTTP_TOKEN_FILE, or unset it"),
            "{error}"
        );

        let args = RunArgs { http_token_file: Some("token".to_owned()), ..RunArgs::default() };
        assert_eq!(check(&NodeSettings::default().fill(args, &|_| None).unwrap(), variables()), Ok(()));
    }
}
