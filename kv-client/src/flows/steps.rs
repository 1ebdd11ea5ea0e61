//! One run of a flow's function, with its steps and compensations. It does not know how a worker finds its flows.

mod erased;
pub(super) mod flow;
pub(super) mod function;
pub(super) mod pass;
pub(super) mod undo;
