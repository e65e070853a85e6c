//! Table capture: a change of an ordinary table becomes records in Debezium's format. Nothing here does I/O.

pub(crate) mod avro;
mod change;
mod column;
mod dead_letter;
mod envelope;
mod error;
mod fingerprint;
mod former_types;
mod history;
pub(crate) mod json;
mod key_labels;
mod layout;
pub(crate) mod mapping;
mod masks;
mod metadata;
mod names;
mod notices;
mod options;
mod patterns;
mod record_size;
mod records;
mod rewind;
pub(crate) mod schema;
pub(crate) mod snapshot;
mod source_types;
pub(crate) mod stored;
mod template;
mod transaction;
mod transforms;
pub(crate) mod value;

#[cfg(test)]
mod tests;

pub(crate) use crate::router::context::CONTEXT_PREFIX;
pub(crate) use change::{Change, Rows};
pub use envelope::is_envelope_field;
pub(crate) use error::{ChangeError, LayoutError};
pub(crate) use fingerprint::{Fingerprint, Probe, Verdict, hash};
pub(crate) use history::SelectedColumns;
pub(crate) use layout::{Layout, Reselect, Table, default_key, describe};
pub use masks::is_mask;
pub(crate) use options::TruncatedTopic;
pub use options::{CaptureOptions, capture_settings};
pub(crate) use records::{Capture, StaleKey};
pub(crate) use template::Subject;
pub(crate) use transaction::Transaction;
pub use transforms::{TransformOptions, check_transform};
