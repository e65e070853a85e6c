//! Every version of every API, sent to a follower with the requests of the authorization tests.

#[path = "../over_sockets/authorization/cases.rs"]
mod cases;
#[path = "../over_sockets/authorization/grants.rs"]
#[allow(dead_code, reason = "shared with the tests of authorization, which use the rest")]
mod grants;
mod walk;

use grants::*;
