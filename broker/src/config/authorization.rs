//! The settings of the authorizer and of client quotas.

use super::Setting;

#[derive(Debug, Clone, Default)]
pub(crate) struct AuthorizationSettings {}

pub(super) const SETTINGS: &[Setting] = &[];
