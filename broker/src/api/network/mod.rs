//! The parts of a connection that know no API: listeners, frames in, responses out in order, and their memory.

mod accounts;
mod backlog;
pub(crate) mod frame_reader;
pub(crate) mod listener;
pub(crate) mod login_memory;
pub(crate) mod produce_collector;
pub(crate) mod request_memory;
mod responder;
pub(crate) mod response_queue;
mod scratch;
pub(crate) mod session;
pub(crate) mod throttle;
pub(crate) mod tls;

pub(crate) use accounts::RequestAccounts;
pub(crate) use frame_reader::{Frame, FrameReader};
pub(crate) use request_memory::{MemoryShare, RequestMemory};
pub(crate) use responder::Responder;
pub(crate) use response_queue::ResponseQueue;
