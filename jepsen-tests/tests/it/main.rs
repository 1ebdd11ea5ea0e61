//! Tests of the checkers: with known verdicts, a simulated register, a very simple oracle, and the command
//! line. Also tests of whole runs with real processes.

mod agreement;
mod circles;
mod command;
mod health;
mod known_verdicts;
mod nemeses;
mod oracle;
mod run;
mod search;
mod simulated_register;
mod source;
#[path = "../support/mod.rs"]
mod support;
mod unknown_outcomes;
