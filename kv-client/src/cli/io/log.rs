//! Log lines on stderr.

use std::io;

use kv_client::log_fields::log_fields;
use kv_client::terminal::has_colours;
use tracing_subscriber::EnvFilter;

use super::output;

/// Starts the log. `KV_LOG` wins over `-v` and `-q`.
pub(crate) fn start(is_quiet: bool, verbose: u8) {
    let level = match (is_quiet, verbose) {
        (true, _) => "error",
        (false, 0) => "warn",
        (false, 1) => "info",
        (false, _) => "debug",
    };
    let wanted = std::env::var("KV_LOG").unwrap_or_default();
    let filter = match wanted.trim() {
        "" => EnvFilter::new(level),
        wanted => filter(wanted).unwrap_or_else(|| {
            output::note("KV_LOG is ignored: it is not a log filter; use warn, info, debug or target=level");
            EnvFilter::new(level)
        }),
    };
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr)
        .with_ansi(has_colours(&io::stderr()))
        .fmt_fields(log_fields())
        .with_target(false)
        // A closed stderr must not end the command.
        .log_internal_errors(false)
        .init();
}

/// Parses a filter. Returns `None` for a word that is neither a level nor a crate of this program, since it
/// would disable all other messages.
fn filter(text: &str) -> Option<EnvFilter> {
    let directives = text.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let directives = directives.map(|directive| match directive.to_ascii_lowercase().as_str() {
        "warning" => Some("warn"),
        "off" | "error" | "warn" | "info" | "debug" | "trace" => Some(directive),
        lower if lower.contains(['=', '[']) || TARGETS.contains(&lower) => Some(directive),
        _ => None,
    });
    directives.collect::<Option<Vec<_>>>()?.join(",").parse().ok()
}

/// Crates of this program that write log messages.
const TARGETS: [&str; 2] = ["kv_client", "rpc_core"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_level_is_refused_instead_of_silencing_everything() {
        let shown = |text| filter(text).map(|filter| filter.to_string());
        assert_eq!(shown("warning").as_deref(), Some("warn"));
        assert_eq!(shown("rpc_core").as_deref(), Some("rpc_core=trace"));
        assert_eq!(shown("rpc_core=debug, warn,").as_deref(), Some("rpc_core=debug,warn"));
        for wrong in ["loud", "info,verbose", "rpc_core=loud"] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}
