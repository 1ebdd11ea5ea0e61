//! Files with keys, tokens and certificates, which a running node reads again. They know nothing of the settings that name them.

#[cfg(feature = "http")]
pub(crate) mod certificate;
#[cfg(feature = "http")]
pub(crate) mod client_ca;
pub(crate) mod cluster_keys;
pub(crate) mod text_file;
