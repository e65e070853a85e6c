//! ACLs and quotas, as authenticated clients see them.

mod acls;
mod cases;
pub(crate) mod grants;
mod quotas;
mod walk;

use crate::support::{Client, TestBroker};
use grants::*;

fn broker(settings: &[(&str, &str)]) -> TestBroker {
    TestBroker::fresh(&[&SETTINGS, settings].concat())
}

fn log_in(broker: &TestBroker, user: &str) -> Client {
    logged_in(broker.client(), user)
}
