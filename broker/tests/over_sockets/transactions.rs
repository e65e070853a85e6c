//! Transactions as clients meet them: requests in bytes over sockets, to a broker on a real or a simulated disk.

mod bad_requests;
mod classic;
mod conditional;
mod early_appends;
mod epoch_bump;
mod journal;
mod listing;
mod looking;
mod machine;
mod many_partitions;
mod power_cuts;
pub(crate) mod producer;
mod regressions;
mod simulation;
mod versions;
pub(crate) mod view;
