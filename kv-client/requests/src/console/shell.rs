//! Shell commands that are shown to the user and work exactly as printed.

use std::path::{self, Path};

pub use rpc_core::driver::shell::quote;

/// End of the sentence for a node that does not allow faults. The command for Compose works in every shell.
pub const ALLOW_FAULTS: &str = "does not allow faults. Start the nodes with `docker compose --env-file faults.env up -d`, \
                                with `kv-server dev --enable-faults`, or with the setting `enable_faults`";

/// Returns a `kv-client` command line without a subcommand, with the endpoints and the key file of the
/// cluster.
pub fn command_line(program: &str, endpoints: &str, key_file: Option<&Path>) -> String {
    let mut line = program.to_owned();
    if !endpoints.is_empty() {
        line.push_str(&format!(" --endpoints {}", quote(endpoints)));
    }
    if let Some(file) = key_file {
        // The command may be typed in another folder.
        let file = path::absolute(file).unwrap_or_else(|_| file.to_owned());
        line.push_str(&format!(" --key-file {}", quote(&file.display().to_string())));
    }
    line
}

/// Returns the message for an endpoint at which a program answers, but not as a node.
pub fn no_store(endpoint: &str) -> String {
    format!(
        "{endpoint} answers, but serves no store: it is another program, or a node of an unsupported version"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_for_the_client_names_endpoints_and_key() {
        assert_eq!(command_line("kv-client", "", None), "kv-client");
        let line = command_line("kv-client", "a:1,b:2", Some(Path::new("/my keys/kv")));
        assert_eq!(line, "kv-client --endpoints a:1,b:2 --key-file '/my keys/kv'");
    }
}
