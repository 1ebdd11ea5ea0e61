//! `jepsen-tests report`: rebuilds the report of a run from its files.

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail};
use jepsen_tests::history;

use super::Exit;
use super::folder::{Folder, REPORT};

/// Write report.html again from the history.jsonl and summary.json of a run. A history that passed is checked again.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Folder written by `run --out` or `sim --out`
    folder: PathBuf,
}

pub(crate) fn run(args: &Args) -> Exit {
    match write(args) {
        Ok(path) => {
            println!("{}", path.display());
            Exit::Linearizable
        }
        Err(error) => Exit::Inconclusive.because(error),
    }
}

fn write(args: &Args) -> anyhow::Result<PathBuf> {
    if !args.folder.is_dir() {
        bail!("{} is no folder", args.folder.display());
    }
    let folder = Folder::new(&args.folder)?;
    let path = folder.history();
    let file = File::open(&path).with_context(|| path.display().to_string())?;
    // The text of this error includes its cause already.
    let history =
        history::read(BufReader::new(file)).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    let mut facts = folder.read_facts()?;
    if facts.revoke_pass(&history) {
        eprintln!("summary.json says passed, but the report says: {}", facts.sentence);
    }
    folder.write_page(&facts, &history)?;
    Ok(folder.path().join(REPORT))
}
