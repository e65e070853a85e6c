//! Damaged batches, which members copy from each other.
