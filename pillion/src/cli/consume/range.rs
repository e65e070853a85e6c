//! Where reading begins and ends, as given on the command line.

use std::str::FromStr;

use crate::cli::text::time_or_age;

/// A place to begin, the same for every partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// The log start offset.
    Beginning,
    /// Behind the last record.
    End,
    /// This offset.
    At(i64),
    /// This many records before the end.
    Last(u64),
    /// The first record of this time or later, in milliseconds since 1970.
    Time(i64),
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "start" | "beginning" | "earliest" | "oldest" => Ok(Self::Beginning),
            "end" | "latest" | "newest" => Ok(Self::End),
            _ => {
                let last = text.strip_prefix('-').and_then(|count| count.parse::<u32>().ok());
                let offset = text.parse().ok().filter(|offset| *offset >= 0);
                // kcat writes s@ and milliseconds.
                let time = || time_or_age(text.strip_prefix('s').unwrap_or(text)).ok().map(Self::Time);
                last.map(|count| Self::Last(count.into())).or(offset.map(Self::At)).or_else(time).ok_or_else(|| {
                    "expected start, end, an offset, -N for the last N records, a time such as 2026-01-31T12:00:00Z, \
                     or an age such as 15m"
                        .to_owned()
                })
            }
        }
    }
}

/// A place to end before, the same for every partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// Where the partition ended when the command began.
    End,
    /// This offset.
    At(i64),
    /// The first record of this time or later; the present end when there is none.
    Time(i64),
}

impl FromStr for Stop {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "end" | "latest" => Ok(Self::End),
            _ => match text.parse::<i64>() {
                Ok(offset) if offset >= 0 => Ok(Self::At(offset)),
                _ => time_or_age(text.strip_prefix('e').unwrap_or(text)).map(Self::Time).map_err(|_| {
                    "expected end, an offset, a time such as 2026-01-31T12:00:00Z, or an age such as 15m".to_owned()
                }),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_to_begin_are_read() {
        for (text, start) in [
            ("start", Start::Beginning),
            ("beginning", Start::Beginning),
            ("end", Start::End),
            ("0", Start::At(0)),
            ("42", Start::At(42)),
            ("-10", Start::Last(10)),
            ("@7", Start::Time(7)),
            ("s@7", Start::Time(7)),
            ("1970-01-01T00:00:01Z", Start::Time(1_000)),
        ] {
            assert_eq!(text.parse(), Ok(start), "{text}");
        }
        for text in ["", "middle", "--1", "1.5", "-", "-x"] {
            assert!(text.parse::<Start>().is_err(), "{text}");
        }
    }

    #[test]
    fn places_to_end_are_read() {
        for (text, stop) in [("end", Stop::End), ("9", Stop::At(9)), ("e@9", Stop::Time(9)), ("@9", Stop::Time(9))] {
            assert_eq!(text.parse(), Ok(stop), "{text}");
        }
        assert!("start".parse::<Stop>().is_err() && "-1".parse::<Stop>().is_err());
    }
}
