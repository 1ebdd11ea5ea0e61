//! Tests of the checkers: with known verdicts, a simulated register, a very simple oracle, and the command
//! line. Also tests of whole runs with real processes.

mod agreement;
mod circles;
mod clones;
mod command;
mod grpc;
mod health;
mod known_verdicts;
mod nemeses;
mod operator;
mod oracle;
mod regressions;
mod resize;
mod run;
mod search;
mod simulated_register;
mod source;
mod switch;
