//! Rules of a node's start, without I/O: what nodes tell each other in their `introduction`, and the `decision` to bootstrap a
//! cluster, join, resume, wait, refuse or leave. `lifecycle` carries it out.

pub(crate) mod decision;
pub(crate) mod introduction;
