//! The connector that wrote a progress record. It tells a replaced server from another service's with the same slot name.

use pillion_client::Header;
use serde::{Deserialize, Serialize};

const HEADER: &str = "owner-v1";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The `name` in a Debezium file, or a table connector's `topic.prefix`.
    pub(crate) name: Option<String>,
    /// The `topic.prefix` in a Debezium file.
    pub(crate) prefix: Option<String>,
    pub(crate) database: String,
}

impl Owner {
    pub(crate) fn of(headers: &[Header]) -> Option<Owner> {
        serde_json::from_slice(headers.iter().find(|header| &*header.key == HEADER)?.value.as_deref()?).ok()
    }

    pub(crate) fn header(&self) -> Header {
        Header { key: HEADER.into(), value: serde_json::to_vec(self).ok().map(Into::into) }
    }

    pub(crate) fn differs_from(&self, other: &Owner) -> bool {
        let differ = |one: &Option<String>, other: &Option<String>| Some(one.as_ref()? != other.as_ref()?);
        differ(&self.name, &other.name)
            .unwrap_or(self.database != other.database || differ(&self.prefix, &other.prefix) == Some(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(text: &str) -> Owner {
        let part = |index| text.split('/').nth(index).filter(|part| !part.is_empty()).map(str::to_owned);
        Owner::of(&[Owner { name: part(0), prefix: part(1), database: part(2).unwrap() }.header()]).unwrap()
    }

    #[test]
    fn names_decide_and_otherwise_the_prefix_or_the_database() {
        for (one, other, differs) in [
            ("a/p/db", "b/p/db", true),
            ("a/p/db", "a/q/restored", false),
            ("/p/db", "/q/db", true),
            ("//orders", "//billing", true),
            ("a/p/db", "//db", false),
        ] {
            assert_eq!(owner(one).differs_from(&owner(other)), differs, "{one} {other}");
        }
    }
}
