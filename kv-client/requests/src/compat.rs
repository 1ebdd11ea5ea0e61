//! Support for programs written against earlier releases. Nothing new belongs here.

mod calls;
