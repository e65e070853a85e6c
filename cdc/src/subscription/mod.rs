//! Subscriptions: a topic's records are inserted into a PostgreSQL table, in one transaction with their offsets.
//!
//! Offsets, remembered ids, waiting events and the handlers' changes are all in one database, so whatever a crash or a
//! failover loses, it loses together. `migrations/` has the tables, and `queue.sql` the handlers' functions.
//!
//! Taking an event deletes it. Other workers still see the row until the handler commits, which keeps its key in order
//! without a lease. A handler records a failure after its rollback, so it needs no savepoint, and errors at commit
//! count too. A rollback that nobody reports leaves its transaction's id in the row, and counts as a failure too.
//!
//! Workers request their event types. Events of other types are skipped, and a new type's first handler gets them from the
//! topics (`catch_up`). `types.sql` has those rules. `workers.sql` has the functions that the generated workers share.

mod actions;
mod anchor;
mod backlog;
mod batch;
mod catch_up;
mod config;
mod copy;
mod database;
mod deferred;
mod deletions;
mod delivery;
mod discards;
mod error;
mod event_types;
mod expiry;
mod fate;
mod filling;
mod findings;
mod handlers;
mod history;
mod holding;
mod later_events;
mod listing;
mod lookup;
mod maintenance;
mod monitor;
mod offsets;
mod origin;
mod position;
mod queue;
mod reader;
mod redelivery;
mod redelivery_sql;
mod removal;
mod repeats;
mod retention;
mod room;
mod schema;
mod senders;
mod session;
mod single_redelivery;
mod staging;
mod status;
mod store;
mod supervisor;
mod topics;
mod trend;
mod type_backlogs;
mod undone_events;
mod worker_version;
mod workers;

pub use actions::{Affected, Selection, discard, retry, topics_of};
pub use backlog::{PartitionLag, backlog_in_topics, partition_lag, partition_lags};
pub use config::{DEFAULT_ID_RETENTION_MIN, ID_RETENTION_MAX, SubscriptionConfig, subscription_settings};
pub use copy::CopiedSubscription;
pub use database::check_setup;
pub use deletions::{Deletion, Deletions};
pub use discards::{DiscardedEvent, Discards, discarded_events, discards};
pub use error::SubscriptionError;
pub use event_types::{EventType, EventTypes, TypeState, WAITING_KEYS_MAX, WATCHED_TYPES_MAX, event_types, ignore};
pub use expiry::ExpiredTopic;
pub use fate::{Fate, RecordPosition, fate};
pub use filling::{Filling, KeyShare};
pub use handlers::Holder;
pub use history::History;
pub use later_events::LaterEvents;
pub use listing::{Listed, PendingEvent, pending_events};
pub use lookup::{Received, RecordFacts, SkipReason, Sought, WaitingEvent, are_undone, received};
pub use offsets::{Offsets, PartitionOffsets, ResetMode, expired_before, offsets, reset};
pub use origin::Origin;
pub use queue::{Queue, QueuedEvent, queue};
pub use redelivery::{Choice, Plan, Redelivered, Redelivery, TypeCounts};
pub use repeats::recognized_age;
pub use retention::{RETAINED_TOPICS, ReceivedUntil};
pub use schema::setup_steps;
pub(crate) use schema::{COMMENT as TABLE_COMMENT, TRIGGER, function_names, table_names};
pub use senders::Senders;
pub use single_redelivery::{Attempt, EventState, Excerpt, Standing, event_state, redeliver_event};
pub use status::{SubscriptionSnapshot, SubscriptionState, SubscriptionStatus};
pub use supervisor::run;
pub use type_backlogs::TypeBacklog;
pub use undone_events::{UndoneEvents, discard_held, dismiss_handled, release_held};
pub use worker_version::{WORKER_VERSION, oldest_worker_version};
pub use workers::Workers;
