//! Power cuts during operator commands that change a data folder: `restore`, `recover`, `run --rebuild`.
//!
//! After a cut, the folder must be unchanged, complete, or refused with a message that says what to do.
//! Running the same command again must succeed. The real program runs on the disk that loses power; the rest
//! of the cluster uses ordinary folders.

mod bench;
mod founding;
mod rebuilding;

use std::fmt;
use std::path::PathBuf;

use rpc_core::driver::system;
use tokio::process::Command;

use self::bench::{Bench, Cut, Effort};
use self::founding::Founding;
use self::rebuilding::Rebuilding;
use super::disk::Image;
use super::rig::{RigError, broken};

/// Operator command that changes a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OperatorCommand {
    /// Creates a new cluster from a snapshot
    Restore,
    /// Creates a new cluster from the folder of a lost one
    Recover,
    /// Rebuilds a damaged node from the other members
    Rebuild,
}

/// Settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Path of the program `kv-server`.
    pub server: PathBuf,
    /// Command during which the power is cut.
    pub operation: OperatorCommand,
    /// Number of cuts.
    pub cuts: u64,
    /// Seed of the moments and of the data that survives. The results also depend on the speed of the
    /// machine.
    pub seed: u64,
}

/// States of the folder after the cuts.
#[derive(Clone, Debug, Default)]
pub struct Left {
    /// Number of unchanged folders.
    pub untouched: u64,
    /// Number of folders that were neither unchanged nor complete.
    pub unfinished: u64,
    /// Number of complete folders.
    pub finished: u64,
    /// First cut that broke the rule, with the reason.
    pub violation: Option<(u64, String)>,
}

impl Left {
    /// Returns the number of cuts that were checked.
    pub fn cuts(&self) -> u64 {
        self.untouched + self.unfinished + self.finished
    }
}

/// Cuts the power until the number of cuts is reached or the rule is broken. Calls `tell` for each cut.
///
/// # Errors
/// Fails if the test setup itself fails.
pub fn run(options: &Options, tell: impl FnMut(&str)) -> Result<Left, RigError> {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let tokio = tokio.map_err(broken("no runtime"))?;
    let runtime = system::runtime(tokio.handle().clone());
    tokio.block_on(runtime.clone().enter(async {
        let mut bench = Bench::new(runtime, options)?;
        match options.operation {
            OperatorCommand::Restore | OperatorCommand::Recover => {
                let founding = Founding::prepare(&mut bench, options.operation).await?;
                cut_all(bench, founding, options, tell).await
            }
            OperatorCommand::Rebuild => {
                let rebuilding = Rebuilding::prepare(&mut bench).await?;
                cut_all(bench, rebuilding, options, tell).await
            }
        }
    }))
}

/// One of the commands, with the checks after a cut.
trait Scene {
    /// Returns the disk as it is before the command.
    async fn before(&mut self, bench: &mut Bench) -> Result<Image, RigError>;

    fn command(&self, bench: &Bench) -> Command;

    /// Returns the effort of the command without a cut.
    fn effort(&self) -> Effort;

    /// Checks the disk after a cut.
    async fn look(
        &mut self,
        bench: &mut Bench,
        image: &mut Image,
        cut: &Cut,
    ) -> Result<DataDirState, Trouble>;

    /// Runs the command again and checks that it succeeds.
    async fn again(
        &mut self,
        bench: &mut Bench,
        image: &mut Image,
        found: DataDirState,
    ) -> Result<(), Trouble>;
}

/// Allowed state of the folder after a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DataDirState {
    Untouched,
    Unfinished,
    Finished,
}

/// Reason why the cuts end.
enum Trouble {
    /// The test setup failed.
    Rig(RigError),
    /// The rule was broken, with a description.
    Broken(String),
}

impl From<RigError> for Trouble {
    fn from(error: RigError) -> Self {
        Self::Rig(error)
    }
}

async fn cut_all(
    mut bench: Bench,
    mut scene: impl Scene,
    options: &Options,
    mut tell: impl FnMut(&str),
) -> Result<Left, RigError> {
    let mut left = Left::default();
    while left.cuts() < options.cuts {
        let mut image = scene.before(&mut bench).await?;
        let mut how = String::new();
        let cut = cut_once(&mut bench, &mut scene, &mut image, &mut left, options.cuts, |line| {
            how = line.to_owned();
            tell(line);
        });
        match cut.await {
            Ok(()) => {}
            Err(Trouble::Rig(error)) => return Err(error),
            Err(Trouble::Broken(what)) => {
                left.violation = Some((left.cuts(), format!("{what} (last cut: {how})")));
                return Ok(left);
            }
        }
    }
    Ok(left)
}

/// Cuts the power during the command, sometimes also during its repetition, and then lets it complete.
async fn cut_once(
    bench: &mut Bench,
    scene: &mut impl Scene,
    image: &mut Image,
    left: &mut Left,
    cuts: u64,
    mut tell: impl FnMut(&str),
) -> Result<(), Trouble> {
    loop {
        let command = scene.command(bench);
        let cut = bench.cut(image, command, scene.effort()).await?;
        tell(&format!("cut {}: {}", left.cuts() + 1, cut.how));
        image.clone_from(&cut.image);
        let found = scene.look(bench, image, &cut).await?;
        *match found {
            DataDirState::Untouched => &mut left.untouched,
            DataDirState::Unfinished => &mut left.unfinished,
            DataDirState::Finished => &mut left.finished,
        } += 1;
        tell(&format!("cut {}: {}; {found:?}", left.cuts(), cut.how));
        if found == DataDirState::Finished || left.cuts() == cuts || bench.random.below(3) > 0 {
            return scene.again(bench, image, found).await;
        }
    }
}

impl fmt::Display for OperatorCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Restore => "restore",
            Self::Recover => "recover",
            Self::Rebuild => "rebuild",
        })
    }
}
