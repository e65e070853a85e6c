//! Files: the data directory, partition logs, and the disk interface below them. Nothing here is asynchronous.

pub(crate) mod data_directory;
pub(crate) mod decompression;
pub(crate) mod discarded;
pub(crate) mod disk;
pub(crate) mod journal;
pub(crate) mod log;
pub mod losses;
pub(crate) mod names;

use std::error::Error;

use pillion_trace_context::causes;

/// An error with its causes on one line, and a hint if the disk is full.
pub(crate) fn in_words(error: &(dyn Error + 'static)) -> String {
    let mut words = causes::text(error);
    if disk::is_out_of_space(error) {
        words.push_str(". Free up space on the broker's disk, then try again");
    }
    words
}
