//! Every version of every API, sent to a follower with the requests of the authorization tests.

#[path = "../authorization/cases.rs"]
#[allow(clippy::duplicate_mod, reason = "the same requests are compiled against this module's `Walk`")]
mod cases;
mod walk;

use crate::authorization::grants::*;
