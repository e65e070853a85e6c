//! The order of a timeline's events. A page has the newest events before a place, and names its oldest one for the next page.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

/// An event's place in the order of a timeline. Its text is the cursor for the events before it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub(super) timestamp_ms: i64,
    /// A dead letter follows a record with the same time.
    pub(super) is_letter: bool,
    pub(super) source: String,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { timestamp_ms, is_letter, source, partition, offset } = self;
        write!(formatter, "{source}:{partition}:{offset}:{timestamp_ms}:{}", u8::from(*is_letter))
    }
}

impl FromStr for Place {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let mut parts = text.rsplitn(5, ':');
            let is_letter = parts.next()? == "1";
            let timestamp_ms = parts.next()?.parse().ok()?;
            let offset = parts.next()?.parse().ok()?;
            let partition = parts.next()?.parse().ok()?;
            Some(Self { timestamp_ms, is_letter, source: parts.next()?.to_owned(), partition, offset })
        };
        parse().ok_or("expected the cursor that an earlier page of this timeline has returned")
    }
}

impl Serialize for Place {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_survives_its_text() {
        let place = Place { timestamp_ms: -1, is_letter: true, source: "a.b-c".to_owned(), partition: 3, offset: 7 };
        assert_eq!(place.to_string().parse(), Ok(place));
        assert!("orders:0:1".parse::<Place>().is_err());
    }
}
