//! Steps of an operator, and their names.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

/// One act at one machine, written as `ACT:MACHINE` or `ACT:MACHINE:MOMENT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub(super) act: Act,
    pub(super) machine: u64,
    /// The power fails after this many durable changes of the folder. For [`Act::ForceBehindFirewall`], the firewall opens after
    /// this many half seconds instead.
    pub(super) moment: Option<u64>,
}

/// An act that touches the folder stops its node first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Act {
    Start,
    /// Starts the node, and writes through it.
    Run,
    Kill,
    Write,
    Cut,
    Heal,
    Force,
    ForceBehindFirewall,
    /// The machine is gone until the cluster serves again.
    Lose,
    SetAside,
    Restore,
    /// Names a file that does not exist.
    RestoreFails,
    /// Sets the data aside, and recovers `set-aside-1` or the folder that the refusal names.
    Recover,
    Wipe,
    TakeImage,
    PutImage,
    CopyMember,
    /// Moves `member/` away, and puts one from `etcdutl snapshot restore` there.
    RestoreMember,
    PutMemberBack,
    TouchMember,
    DeleteMember,
}

impl Step {
    pub(super) fn with_later_cut(self) -> Option<Self> {
        Some(Self { moment: Some(self.moment? + 1), ..self })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.act.to_possible_value().ok_or(fmt::Error)?.get_name(), self.machine)?;
        self.moment.map_or(Ok(()), |moment| write!(f, ":{moment}"))
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let mut parts = text.splitn(3, ':');
            Some(Self {
                act: Act::from_str(parts.next()?, false).ok()?,
                machine: parts.next()?.parse().ok()?,
                moment: parts.next().map(str::parse).transpose().ok()?,
            })
        };
        parse().ok_or_else(|| "expected a step as the search prints it, such as set-aside:0".to_owned())
    }
}
