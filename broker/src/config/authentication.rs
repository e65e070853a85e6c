//! The listeners' security protocols, with their TLS and SASL settings.

use super::Setting;

#[derive(Debug, Clone, Default)]
pub(crate) struct AuthenticationSettings {}

pub(super) const SETTINGS: &[Setting] = &[];
