//! The places in a topic's partitions at which a search continues, as text for a URL.

use std::collections::BTreeMap;
use std::fmt;

/// The place in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    /// Oldest first, the search continues at this offset. Newest first, it continues before it.
    pub(super) offset: i64,
    /// The time of the next record, if it is known. It lets a page begin before every partition has been read again.
    pub(super) time: Option<i64>,
}

/// The places by partition. The text is `PARTITION.OFFSET[.TIME]`, joined with underscores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Cursor(BTreeMap<i32, Place>);

impl Cursor {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let place = |text: &str| {
            let mut numbers = text.splitn(3, '.');
            let partition = numbers.next()?.parse().ok()?;
            let offset = numbers.next()?.parse().ok().filter(|offset| *offset >= 0)?;
            let time = numbers.next().map(str::parse).transpose().ok()?;
            Some((partition, Place { offset, time }))
        };
        text.split('_').map(place).collect()
    }

    pub(super) fn get(&self, partition: i32) -> Option<Place> {
        self.0.get(&partition).copied()
    }
}

impl FromIterator<(i32, Place)> for Cursor {
    fn from_iter<I: IntoIterator<Item = (i32, Place)>>(places: I) -> Self {
        Self(places.into_iter().collect())
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (partition, place)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "_" };
            write!(formatter, "{separator}{partition}.{}", place.offset)?;
            if let Some(time) = place.time {
                write!(formatter, ".{time}")?;
            }
        }
        Ok(())
    }
}
