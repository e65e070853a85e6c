//! The settings of share groups (KIP-932).

use super::Setting;

#[derive(Debug, Clone, Default)]
pub(crate) struct ShareGroupSettings {}

pub(super) const SETTINGS: &[Setting] = &[];
