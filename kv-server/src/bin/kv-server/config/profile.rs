//! Settings with which a member describes itself: its name and its URLs.

use anyhow::{anyhow, ensure};
use kv_client::api::peer_address;
use raft_node::Profile;

use super::settings::ConfigError;
use super::typed::NodeSettings;
use super::urls;

/// Returns the profile of a node whose HTTP port has `client_urls`.
pub(super) fn validate(settings: &NodeSettings, client_urls: Vec<String>) -> Result<Profile, ConfigError> {
    let name = settings.name.checked(|text| name(&text))?.unwrap_or_default();
    let peer_urls = settings.peer_advertise.checked(peer_urls)?.unwrap_or_default();
    Ok(Profile::new(name, peer_urls, client_urls))
}

fn peer_urls(urls: Vec<String>) -> anyhow::Result<Vec<String>> {
    urls::check_size(&urls)?;
    for url in &urls {
        peer_address(url).map_err(|why| anyhow!("is wrong: {why}"))?;
    }
    Ok(urls)
}

fn name(text: &str) -> anyhow::Result<String> {
    let name = text.trim();
    ensure!(
        (1..=Profile::NAME_SIZE_MAX).contains(&name.len()),
        "must have 1 to {} bytes",
        Profile::NAME_SIZE_MAX
    );
    ensure!(!name.contains(char::is_control), "must not have control characters");
    Ok(name.to_owned())
}

#[cfg(test)]
mod tests {
    use crate::config::{RunArgs, RunConfig};

    fn load(name: &str, peers: &str) -> Result<raft_node::Profile, String> {
        let args = RunArgs {
            id: Some("1".to_owned()),
            members: Some("1=127.0.0.1:7301".to_owned()),
            data: Some("data".to_owned()),
            name: Some(name.to_owned()),
            peer_advertise: Some(peers.to_owned()),
            ..RunArgs::default()
        };
        RunConfig::load(args, |_| None).map(|config| config.profile).map_err(|error| error.to_string())
    }

    #[test]
    fn urls_stay_as_given_and_mistakes_name_their_flag() {
        let profile = load("infra 1", "https://A.example:2380/, http://10.0.0.1:2380").unwrap();
        assert_eq!(profile.name, "infra 1");
        assert_eq!(profile.peer_urls, ["https://A.example:2380/", "http://10.0.0.1:2380"]);
        for (name, peers, flag) in [
            ("a\u{1b}b", "a:1", "--name"),
            (&"a".repeat(256), "a:1", "--name"),
            ("a", "http://a", "--peer-advertise"),
            ("a", "unix://a:1", "--peer-advertise"),
            ("a", ",", "--peer-advertise"),
        ] {
            let error = load(name, peers).unwrap_err();
            assert!(error.contains(flag), "{error}");
        }
    }
}
