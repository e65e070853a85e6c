//! Whole replica sets in one process: members on simulated disks, real sockets, and an arbiter in memory.

mod access;
mod acknowledgements;
mod arbiter;
mod backups;
mod bad_input;
mod clients;
mod copying;
mod disks;
mod every_api;
mod failover;
mod healing;
mod interruptions;
mod membership;
mod power_cuts;
mod recovery;
mod set;
mod surviving_state;
mod terms;
mod view;
