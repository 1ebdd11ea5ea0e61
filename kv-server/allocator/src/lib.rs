//! Has no code. Its manifest turns on the feature `mimalloc` of `kv-server` for `cargo build` and `cargo test`.
//!
//! That cannot be a default feature, because `kv-server` is also a library: Cargo allows one version of a native library in a
//! program, so a program with another version of mimalloc could not depend on it.
