//! Consumer groups as clients meet them: requests in bytes over sockets, to a broker on a real disk.

mod administration;
mod bad_requests;
mod consumer_protocol;
mod life;
pub(crate) mod member;
mod offsets;
pub(crate) mod share;
mod static_members;
mod transactional_offsets;
mod versions;
