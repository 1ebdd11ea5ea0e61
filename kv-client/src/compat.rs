//! What only programs for earlier releases need. Nothing new belongs here.

mod calls;
pub(crate) mod local;
