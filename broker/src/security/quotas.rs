//! Client quotas (KIP-13, KIP-124).
