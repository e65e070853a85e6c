//! Unstable items for pillion's other crates, such as the operations that the command line and the console share.

pub mod lag;
pub mod reset;

pub use crate::consumer::continuity::{has_changed_source, is_start_occupied, positions};
pub use crate::security::security_settings;
