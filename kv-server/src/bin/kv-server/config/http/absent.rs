//! Stands for the settings of the HTTP port in a program that was built without it.

use crate::config::settings::ConfigError;
use crate::config::typed::NodeSettings;

/// The program has no HTTP port.
pub(crate) const IS_BUILT: bool = false;

/// Configuration that cannot exist.
#[derive(Clone, Debug)]
pub(crate) enum HttpConfig {}

impl HttpConfig {
    pub(crate) fn advertised(&self) -> Vec<String> {
        match *self {}
    }
}

/// Refuses the settings `http` and `http_metrics`.
pub(crate) fn validate(settings: &NodeSettings) -> Result<Option<HttpConfig>, ConfigError> {
    match [&settings.http, &settings.http_metrics].into_iter().find(|setting| setting.is_set()) {
        Some(setting) => Err(setting.error("needs a program that was built with the feature `http`")),
        None => Ok(None),
    }
}
