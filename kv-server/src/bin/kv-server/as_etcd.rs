//! The server as `etcd`: it takes etcd's flags, variables and YAML file, and runs one node (docs/guides/from-etcd.md).
//!
//! `table` says what each flag means here. `given` and `yaml` read the flags from their sources, and `plan` turns
//! them into the typed settings of `kv-server run`, with the help of `clients`, `peers`, `protection` and `tuning`.
//!
//! This module only translates: the node decides what happens to the data.

mod clients;
mod given;
mod key;
mod peers;
mod plan;
mod protection;
mod self_signed;
pub(crate) mod table;
mod takeover;
#[cfg(test)]
mod tests;
mod tuning;
mod url;
mod yaml;

use std::ffi::OsString;

use kv_http::ETCD_VERSION;

use self::given::{Request, Variables};
use self::plan::Plan;
use crate::node::run;
use crate::process::exit::Exit;
use crate::process::output;

/// Arguments of `kv-server etcd`. They have the syntax of Go's flags, which clap does not know.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct EtcdArgs {
    /// Flags of etcd 3.4 to 3.6; `kv-server etcd --help` lists them
    #[arg(value_name = "FLAG", trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) flags: Vec<OsString>,
}

/// Does what etcd does with these arguments.
pub(crate) fn etcd(args: EtcdArgs) -> Result<(), Exit> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let words: Vec<String> = args.flags.into_iter().map(text).collect();
    let variables: Variables = std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
    let given = match given::read(&words, &variables)? {
        Request::Help => return output::print(&table::help()),
        Request::Version => return output::print(&version()),
        Request::Run(given) => given,
    };
    let Plan { config, mut launch, unused, warnings, folder, takeover, files } =
        Plan::new(&given, &variables)?;
    output::log_to(plan::log_outputs(&given)?);
    run::prepare(&config);
    if !unused.is_empty() {
        tracing::warn!("these settings of etcd have no effect here: {}", unused.join(", "));
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    if let Some(file) = &config.key_file {
        tracing::info!(file = %file.display(), "members and clients with this key reach the peer port");
    }

    if let Some(takeover) = takeover {
        takeover.run(&config)?;
    }
    let data = config.data.clone();
    launch.after_start = Some(Box::new(move || files.write(&data)));
    let advice = launch.etcd.as_ref().map(|member| member.replacement(None)).unwrap_or_default();
    run::serve(config, folder, launch).map_err(|exit| {
        // The advice of `run` names a flag that etcd does not have.
        let damage = if let Exit::Damaged(reason) = &exit { Some(reason.clone()) } else { exit.damage() };
        damage.map_or(exit, |damage| Exit::Fatal(format!("{damage}\n  {advice}")))
    })
}

/// Returns the four lines of `etcd --version`. Scripts take the version from the first one.
fn version() -> String {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: none (kv-server {})\nGo Version: none\nGo OS/Arch: {}/{architecture}\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
    )
}
