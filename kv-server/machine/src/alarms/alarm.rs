//! Alarms of etcd's API that last until an operator disarms them.

/// Kind of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// Only writes that remove keys are taken.
    NoSpace,
    /// No keys change.
    Corrupt,
}

/// Alarm in the name of a member. It holds for the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raised {
    /// Id of the member, which need not exist.
    pub member: u64,
    /// Kind.
    pub alarm: Alarm,
}

impl Alarm {
    /// Returns the name that etcd has for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }

    /// Returns the reason for a write that it stops. The UDP protocol has only this sentence.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::NoSpace => {
                "the alarm NOSPACE is raised: remove keys or raise the quota, and type `etcdctl alarm disarm`"
            }
            Self::Corrupt => "the alarm CORRUPT is raised: no key changes until `etcdctl alarm disarm`",
        }
    }
}
