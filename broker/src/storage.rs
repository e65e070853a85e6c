//! Files: the data directory, partition logs, and the disk interface below them. Nothing here is asynchronous.

pub(crate) mod data_directory;
pub(crate) mod decompression;
pub(crate) mod disk;
pub(crate) mod log;
pub(crate) mod names;

use std::error::Error;

/// An error with its causes on one line, and a hint if the disk is full.
pub(crate) fn in_words(error: &(dyn Error + 'static)) -> String {
    let mut words = error.to_string();
    let causes = std::iter::successors(error.source(), |&error| error.source());
    causes.for_each(|cause| words = format!("{words}: {cause}"));
    if disk::is_out_of_space(error) {
        words.push_str(". Free up space on the broker's disk, then try again");
    }
    words
}
