//! Authentication, authorization and quotas. The state is in memory, and the catalogue stores it.

pub(crate) mod authentication;
pub(crate) mod authorizer;
mod principal;
pub(crate) mod quotas;
mod stored;

pub(crate) use authorizer::{Access, Denied, Operation, Resource};
pub(crate) use principal::Principal;
pub(crate) use stored::ChangeError;
