//! Lists, descriptions and repairs of flows. They use only the records, and never a worker.

pub(super) mod cancel;
pub(super) mod find;
pub(super) mod info;
pub(super) mod object;
pub(super) mod operate;
pub(super) mod page;
pub(super) mod place;
pub(super) mod settle;
