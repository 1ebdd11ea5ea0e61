//! The beginnings of the search, and the steps that it tries from each. Fewer steps allow longer sequences.

use super::step::Step;

/// Part of all sequences. Each begins with a snapshot and images of all machines, which lack the last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scope {
    /// One node: all commands and scripts
    Folder,
    /// One node: a power cut between any two changes of its directory
    Power,
    /// Three voters and a learner that serve
    Cluster,
    /// The same after a loss of the quorum. One voter and the learner have more writes than another voter
    Quorum,
    /// The same after a forced start and a write, while the former members are down
    Survivor,
}

impl Scope {
    pub(super) fn voter_count(self) -> u64 {
        if matches!(self, Self::Folder | Self::Power) { 1 } else { 3 }
    }

    pub(super) fn machine_count(self) -> u64 {
        if self.voter_count() == 1 { 1 } else { 4 }
    }

    pub(super) fn prelude(self) -> Vec<Step> {
        parse(match self {
            Self::Folder | Self::Power | Self::Cluster => "",
            Self::Quorum => "kill:0 write:1 lose:2",
            Self::Survivor => "kill:3 kill:2 kill:1 force:0 write:0",
        })
    }

    /// A step with the moment 0 stands for all moments.
    pub(super) fn steps(self) -> Vec<Step> {
        parse(match self {
            Self::Folder => {
                "start:0 run:0 set-aside:0 restore:0 restore-fails:0 recover:0 wipe:0 take-image:0 \
                 put-image:0 copy-member:0 restore-member:0 put-member-back:0 touch-member:0 delete-member:0"
            }
            Self::Power => {
                "run:0 start:0:0 set-aside:0 set-aside:0:0 restore:0:0 recover:0:0 restore-member:0 put-member-back:0 \
                 delete-member:0"
            }
            Self::Cluster => {
                "start:0 kill:0 kill:1 write:0 write:1 cut:0 heal:0 force:0 force:3 force-behind-firewall:0:0 set-aside:0 \
                 restore:0 restore-fails:0 recover:0 wipe:0 wipe:1 put-image:0 put-image:1 copy-member:0 restore-member:0 \
                 put-member-back:0 touch-member:0 delete-member:0"
            }
            Self::Quorum => {
                "start:0 start:1 kill:1 kill:3 force:0 force:1 force:1:0 force:3 recover:1 put-image:0 put-image:1 wipe:1 \
                 write:1 cut:1 heal:0"
            }
            Self::Survivor => {
                "start:0 start:1 start:2 start:3 kill:0 kill:1 cut:0 heal:0 write:1 set-aside:1 wipe:0"
            }
        })
    }
}

fn parse(steps: &str) -> Vec<Step> {
    steps.split_whitespace().map(|step| step.parse().expect("the steps above are valid")).collect()
}
