//! Every version of every API, sent to a follower with the requests of the authorization tests.

#[path = "../over_sockets/authorization/cases.rs"]
mod cases;
mod walk;

use crate::grants::*;
