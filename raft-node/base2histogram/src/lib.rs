//! Empty placeholder. Cargo.toml says why it exists.
