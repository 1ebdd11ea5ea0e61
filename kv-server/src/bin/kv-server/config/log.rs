//! Filter of the log.

use anyhow::{anyhow, bail};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Default filter.
pub(super) const DEFAULT: &str = "info,openraft=error,sled=warn";
/// Crates of this program that users may want to filter separately.
const TARGETS: [&str; 6] = ["kv_client", "kv_server", "openraft", "raft_node", "rpc_core", "sled"];

/// Maximum levels of libraries that the filter does not name. At `info`, openraft logs every heartbeat.
const LIBRARIES: [(&str, LevelFilter); 2] = [("openraft", LevelFilter::ERROR), ("sled", LevelFilter::WARN)];

/// Form of the lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

impl LogFormat {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => bail!("must be text or json"),
        }
    }
}

/// Returns the filter with one level for all crates of this program.
#[cfg(feature = "http")]
pub(crate) fn of_level(level: LevelFilter) -> String {
    let libraries = LIBRARIES.map(|(library, most)| format!("{library}={}", level.min(most)));
    format!("{level},{}", libraries.join(","))
}

/// Parses a filter. The error continues a sentence that begins with the setting.
pub(super) fn parse(text: &str) -> anyhow::Result<String> {
    let directives = text.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let mut directives = directives.map(directive).collect::<Result<Vec<_>, _>>()?;
    let level = directives.iter().find_map(|directive| directive.parse::<LevelFilter>().ok());
    for (library, most) in LIBRARIES {
        if let Some(level) = level.filter(|_| !text.contains(library)) {
            directives.push(format!("{library}={}", level.min(most)));
        }
    }
    let filter = directives.join(",");
    match filter.parse::<EnvFilter>() {
        Ok(_) => Ok(filter),
        Err(_) => Err(anyhow!("is not a log filter, so `{DEFAULT}` is used")),
    }
}

/// Parses `level` or `target=level`. `EnvFilter` would accept a misspelt level as a target, and then log
/// nothing else. It parses filters for spans, as in `[request{id=1}]=trace`, itself.
fn directive(text: &str) -> anyhow::Result<String> {
    if text.contains('[') {
        return Ok(text.to_owned());
    }
    let (target, level) = text.rsplit_once('=').map_or((None, text), |(target, level)| (Some(target), level));
    let level = if level.trim().eq_ignore_ascii_case("warning") { "warn" } else { level.trim() };
    let is_target = target.is_none() && level.split("::").next().is_some_and(|name| TARGETS.contains(&name));
    if level.parse::<LevelFilter>().is_err() && !is_target {
        let levels = "off, error, warn, info, debug, trace";
        bail!("has an unknown level (known are {levels}), so `{DEFAULT}` is used");
    }
    Ok(target.map_or_else(|| level.to_owned(), |target| format!("{}={level}", target.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_for_all_crates_leaves_libraries_quiet_unless_they_are_named() {
        for (text, filter) in [
            ("info", DEFAULT),
            ("off", "off,openraft=off,sled=off"),
            ("debug,sled=info", "debug,sled=info,openraft=error"),
            ("openraft=debug,error", "openraft=debug,error,sled=error"),
        ] {
            assert_eq!(parse(text).unwrap(), filter, "{text}");
        }
    }

    #[test]
    fn levels_are_read_as_people_write_them_and_never_taken_for_targets() {
        for (text, filter) in [
            ("warning", "warn,openraft=error,sled=warn"),
            ("WARNING, raft_node=Warning,", "warn,raft_node=warn,openraft=error,sled=warn"),
            ("rpc_core::peer=Warning", "rpc_core::peer=warn"),
            ("rpc_core", "rpc_core"),
            ("[request{id=1}]=trace", "[request{id=1}]=trace"),
            ("info, [request]=trace", "info,[request]=trace,openraft=error,sled=warn"),
        ] {
            assert_eq!(parse(text).unwrap(), filter, "{text}");
        }
        for text in ["loud", "info,raft_node=loud", "warn,verbos"] {
            let problem = parse(text).unwrap_err().to_string();
            assert!(problem.contains("has an unknown level"), "{text}: {problem}");
        }
    }
}
