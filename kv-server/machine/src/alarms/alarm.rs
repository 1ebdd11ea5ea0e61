//! Alarms of etcd's API that last until an operator disarms them.

use kv_client_protocol::api::KvError;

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

    /// Returns the error of such a write.
    pub fn error(self) -> KvError {
        KvError::Denied { reason: self.sentence().to_owned() }
    }

    /// Returns the alarm that has caused an error.
    pub fn of(error: &KvError) -> Option<Self> {
        let KvError::Denied { reason } = error else { return None };
        [Self::NoSpace, Self::Corrupt].into_iter().find(|alarm| alarm.sentence() == reason)
    }
}
