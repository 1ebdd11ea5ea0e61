//! The leader's work: the copy, the stream of revisions, and the switch. It sees an operator's orders only in the replicated state.

pub(super) mod continuity;
pub(super) mod copy;
pub(super) mod old_site;
pub(super) mod stream;
pub(super) mod switch;
pub(super) mod upkeep;
pub(super) mod work;
