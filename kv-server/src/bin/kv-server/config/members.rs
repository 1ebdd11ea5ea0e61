//! The settings `members` and `size`: a list of members, or a pattern for their addresses and their number.

use kv_client::api::CLUSTER_SIZE_MAX;
use kv_server_cluster::size::SizeConfig;

use super::settings::{ConfigError, Settings};
use super::typed::NodeSettings;
use super::values::{self, MemberList, pattern};

/// Members as the settings of one node name them.
pub(super) struct Members {
    /// Ids with their addresses.
    pub(super) listed: Vec<(u64, String)>,
    /// Set if they come from a pattern.
    pub(super) size: Option<SizeConfig>,
}

impl Members {
    /// Validates the members of the node `id`.
    pub(super) fn new(settings: &NodeSettings, id: u64) -> Result<Self, ConfigError> {
        let (size, pattern) = match (settings.size.get()?, settings.members.required()?) {
            (Some(size), MemberList::Pattern(pattern)) => (size, pattern),
            (None, MemberList::Listed(listed)) => {
                let listed = values::check_members(listed)
                    .map_err(|problem| settings.members.error(&problem.to_string()))?;
                return Ok(Self { listed, size: None });
            }
            (Some(_), MemberList::Listed(_)) => {
                return Err(settings.size.error("needs a pattern in --members, as in kv-{}.kv:7301"));
            }
            (None, MemberList::Pattern(_)) => {
                return Err(settings.members.error("is a pattern, which needs --size"));
            }
        };
        if id >= CLUSTER_SIZE_MAX {
            let problem = format!("must be below {CLUSTER_SIZE_MAX} with a pattern in --members");
            return Err(settings.id.error(&problem));
        }

        let replaces_lost = settings.replace_lost.get()?.unwrap_or(true);
        let size = SizeConfig { pattern, number: id, size, replaces_lost };
        Ok(Self { listed: size.members(), size: Some(size) })
    }

    /// Loads the members for a restore on the node `id`, and whether they come from a pattern. That needs no size.
    pub(super) fn of_founder(
        settings: &mut Settings,
        id: u64,
    ) -> Result<(Vec<(u64, String)>, bool), ConfigError> {
        match settings.required("members", pattern)? {
            Some(pattern) => Ok((pattern.members(id + 1), true)),
            None => Ok((settings.required("members", values::members)?, false)),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{RunArgs, RunConfig};

    fn load(id: &str, members: &str, size: Option<&str>) -> Result<RunConfig, String> {
        let args = RunArgs {
            id: Some(id.to_owned()),
            members: Some(members.to_owned()),
            size: size.map(str::to_owned),
            listen: Some("127.0.0.1:7301".to_owned()),
            data: Some("data".to_owned()),
            ..RunArgs::default()
        };
        RunConfig::load(args, |_| None).map_err(|error| error.to_string())
    }

    #[test]
    fn a_pattern_lists_the_size_and_a_node_beyond_it_founds_nothing() {
        let node = load("kv-1", "kv-{}.kv:7301", Some("3")).unwrap().server.node;
        assert_eq!((node.members.len(), node.address(), node.joining), (3, "kv-1.kv:7301", false));
        let node = load("kv-4", "kv-{}.kv:7301", Some("3")).unwrap().server.node;
        assert_eq!((node.members.len(), node.address(), node.joining), (5, "kv-4.kv:7301", true));
    }

    #[test]
    fn each_mistake_names_its_flag() {
        for (id, members, size, expected) in [
            ("0", "kv-{}:7301", None, "(from --members) is a pattern, which needs --size"),
            ("0", "0=kv-0:7301", Some("3"), "(from --size) needs a pattern in --members"),
            ("0", "kv-{}:7301", Some("0"), "(from --size) must be a whole number from 1 to 15"),
            ("0", "kv-{}:7301", Some("16"), "(from --size) must be a whole number from 1 to 15"),
            ("15", "kv-{}:7301", Some("3"), "(from --id) must be below 15"),
            ("0", "{}=kv-{}:7301", Some("3"), "(from --members) must be a list without {}, or one HOST:PORT"),
            ("0", "kv-{}", Some("3"), "(from --members) gives an address that must be HOST:PORT"),
        ] {
            let message = load(id, members, size).unwrap_err();
            assert!(message.contains(expected), "{message:?} lacks {expected:?}");
        }
    }
}
