//! Messages that read, write and watch keys. They know nothing of members.

pub(super) mod audit;
pub(super) mod changes_part;
pub(super) mod folders;
pub(super) mod history;
pub(super) mod increment;
pub(super) mod options;
pub(super) mod read;
pub(super) mod space;
pub(super) mod transaction;
pub(super) mod wait;
pub(super) mod watch;
pub(super) mod write;
