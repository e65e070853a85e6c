//! Whole replica sets in one process: members on simulated disks, real sockets, and an arbiter in memory.

mod access;
mod acknowledgements;
mod arbiter;
mod bad_input;
#[path = "../over_sockets/authentication/certificates.rs"]
#[allow(dead_code, reason = "shared with the tests of authentication, which use the rest")]
mod certificates;
mod clients;
mod copying;
mod disks;
mod every_api;
mod failover;
#[path = "../over_sockets/authorization/grants.rs"]
#[allow(dead_code, reason = "shared with the tests of authorization, which use the rest")]
mod grants;
#[path = "../groups_over_sockets/member.rs"]
#[allow(dead_code, reason = "shared with the tests of groups, which use the rest")]
mod groups;
mod healing;
mod interruptions;
#[path = "../over_sockets/crash/machine.rs"]
#[allow(dead_code, reason = "shared with the crash tests, which use the rest")]
mod machine;
mod membership;
mod power_cuts;
mod recovery;
mod set;
#[path = "../groups_over_sockets/share/consumer.rs"]
#[allow(dead_code, reason = "shared with the tests of share groups, which use the rest")]
mod share;
#[path = "../over_sockets/support/mod.rs"]
#[allow(dead_code, unused_imports, reason = "shared with the other tests over sockets, which use the rest")]
mod support;
mod surviving_state;
mod terms;
#[path = "../transactions_over_sockets/producer.rs"]
#[allow(dead_code, reason = "shared with the tests of transactions, which use the rest")]
mod transactions;
