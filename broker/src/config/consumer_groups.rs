//! The settings of the consumer group protocol (KIP-848).

use super::Setting;

#[derive(Debug, Clone, Default)]
pub(crate) struct ConsumerGroupSettings {}

pub(super) const SETTINGS: &[Setting] = &[];
