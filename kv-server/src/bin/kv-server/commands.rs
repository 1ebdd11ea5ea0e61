//! Commands that run no node in this process. They know nothing of etcd's flags.

pub(crate) mod check;
pub(crate) mod dev;
pub(crate) mod init;
pub(crate) mod keygen;
pub(crate) mod manual;
pub(crate) mod offline;
pub(crate) mod start_over;
