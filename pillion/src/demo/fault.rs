//! What can be made to go wrong in the demo, for learning: which services are told what, and what it is about.

use clap::ValueEnum;

/// A thing that goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// The payment is declined, so there is nothing to undo.
    PaymentDeclined,
    /// The item is out of stock, so the payment is refunded.
    OutOfStock,
    /// The order service's database stops responding for a few seconds.
    DbPaused,
    /// The payment times out and is retried, but the customer is charged once.
    SlowPayment,
    /// Every event is delivered twice.
    DuplicateEvents,
    /// A topic contains records that no service can parse.
    Poison,
}

/// A variable of a service: service, name, value.
pub(super) type Variable = (&'static str, &'static str, &'static str);

/// Variables of the services. The order service asks again what is not answered, which on a busy machine would look like
/// events that come twice: it has patience here, unless its impatience is to be seen.
pub(super) fn variables(fault: Option<Fault>) -> &'static [Variable] {
    match fault {
        // It asks again after one second, and the bank takes three.
        Some(Fault::SlowPayment) => &[("payment", "PAYMENT_DELAY_MS", "3000"), ("order", "SAGA_STEP_MS", "1000")],
        _ => &[("order", "SAGA_STEP_MS", "60000"), ("order", "SAGA_STEP_MS_MAX", "60000")],
    }
}

impl Fault {
    /// The service whose way to its database must be such that it can be closed.
    pub(super) fn detour(self) -> Option<&'static str> {
        (self == Fault::DbPaused).then_some("order")
    }

    /// As it is given on the command line.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// What is to be seen, in a sentence or two.
    pub(super) fn about(self) -> &'static str {
        match self {
            Fault::PaymentDeclined => {
                "The amount exceeds the payment limit, so the saga fails at its first step. There is nothing to undo,\n\
                 and the order is cancelled."
            }
            Fault::OutOfStock => {
                "A unicorn is out of stock, but the saga finds that out only after the payment. It compensates with a\n\
                 refund. The first order is choreographed, and the second is orchestrated."
            }
            Fault::DbPaused => {
                "The order service's database stops responding. A request fails with HTTP 500 within five seconds, and\n\
                 its span records the timeout. Then the database resumes, and the next order succeeds."
            }
            Fault::SlowPayment => {
                "The payment takes 3 s, and the order service retries after 1 s. The payment service is idempotent, so\n\
                 it charges the customer once and repeats its first response."
            }
            Fault::DuplicateEvents => {
                "Every event is published twice with the same ID, which is what a consumer sees after it crashes before\n\
                 committing its offsets. Each service's inbox table recognizes the IDs, so no effect is repeated."
            }
            Fault::Poison => {
                "Each partition of outbox.event.order gets an invalid record. After three attempts, a service moves the\n\
                 record to its `parked` table and continues with the next one."
            }
        }
    }
}
