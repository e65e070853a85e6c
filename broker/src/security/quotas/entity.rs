//! The users, client ids and addresses that quotas are set for, and their stored form.

use std::net::IpAddr;

use pillion_wire::Message;

/// The entity types, in the order of an [`Entity`]'s names.
pub(crate) const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];
const IP: usize = 2;

/// What a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum QuotaKind {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of Fetch and ShareFetch responses per second.
    Fetch,
    /// The percentage of one thread's time.
    Request,
    /// Partitions created or deleted per second (KIP-599).
    Mutation,
    /// New connections per second from one address (KIP-612).
    Connection,
}

impl QuotaKind {
    pub(super) const ALL: [Self; 5] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutation, Self::Connection];

    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    /// The largest value of a quota that must be a whole number.
    fn integer_max(self) -> Option<f64> {
        match self {
            Self::Produce | Self::Fetch => Some(i64::MAX as f64),
            Self::Connection => Some(i32::MAX.into()),
            Self::Request | Self::Mutation => None,
        }
    }
}

/// An entity's name of one type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Name<T = String> {
    /// The entity does not have this type.
    Absent,
    /// Each name that has no quota of its own.
    Default,
    Exact(T),
}

impl Name {
    /// A name of the protocol, in which null is the default. An address gets its canonical spelling.
    pub(crate) fn new(entity_type: usize, name: Option<&str>) -> Self {
        let Some(name) = name else { return Self::Default };
        let address = name.parse::<IpAddr>().ok().filter(|_| entity_type == IP);
        Self::Exact(address.map_or_else(|| name.to_owned(), |address| address.to_canonical().to_string()))
    }

    pub(super) fn borrowed(&self) -> Name<&str> {
        match self {
            Self::Absent => Name::Absent,
            Self::Default => Name::Default,
            Self::Exact(name) => Name::Exact(name),
        }
    }
}

/// The subject of quotas: a name for each of [`ENTITY_TYPES`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entity(pub(crate) [Name; 3]);

impl Entity {
    /// Parses pairs of type and name.
    ///
    /// # Errors
    /// The reason that they are no valid entity.
    pub(crate) fn parse<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Result<Self, &'static str> {
        let mut names = [Name::Absent, Name::Absent, Name::Absent];
        for (entity_type, name) in parts {
            let place = ENTITY_TYPES.iter().position(|known| *known == entity_type);
            let place = place.ok_or("the entity type must be user, client-id or ip")?;
            if name == Some("") {
                return Err("the entity name is empty. Use null for the default");
            }
            names[place] = Name::new(place, name);
        }
        match &names {
            [Name::Absent, Name::Absent, Name::Absent] => {
                Err("the entity is empty. Name a user, a client id or an address")
            }
            [Name::Absent, Name::Absent, Name::Exact(ip)] if ip.parse::<IpAddr>().is_err() => {
                Err("the name of an ip entity must be an IP address")
            }
            [Name::Absent, Name::Absent, _] | [_, _, Name::Absent] => Ok(Self(names)),
            _ => Err("the ip entity type cannot be combined with other entity types"),
        }
    }

    /// The pairs of type and name.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        ENTITY_TYPES.into_iter().zip(&self.0).filter_map(|(entity_type, name)| match name {
            Name::Absent => None,
            Name::Default => Some((entity_type, None)),
            Name::Exact(name) => Some((entity_type, Some(name.as_str()))),
        })
    }

    /// Its key in the catalogue. Names have a length prefix, because they can contain any character.
    pub(crate) fn key(&self) -> String {
        let part = |(entity_type, name): (&str, Option<&str>)| match name {
            Some(name) => format!("{entity_type}:{}:{name}", name.len()),
            None => entity_type.to_owned(),
        };
        self.parts().map(part).collect::<Vec<_>>().join("/")
    }

    /// Its memory with its quotas, including the catalogue's copy.
    pub(super) fn footprint(&self) -> usize {
        512 + 3 * self.parts().filter_map(|(_, name)| name).map(str::len).sum::<usize>()
    }
}

/// The quotas of one entity.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Values([Option<f64>; QuotaKind::ALL.len()]);

impl Values {
    pub(super) fn get(&self, kind: QuotaKind) -> Option<f64> {
        self.0[kind as usize]
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The pairs of key and value.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&'static str, f64)> {
        QuotaKind::ALL.into_iter().filter_map(|kind| Some((kind.key(), self.get(kind)?)))
    }

    /// Sets a quota of `entity`, or removes it. Removing an unknown key does nothing, as in Kafka.
    ///
    /// # Errors
    /// The reason that the key or the value is invalid.
    pub(crate) fn set(&mut self, entity: &Entity, key: &str, value: Option<f64>) -> Result<(), &'static str> {
        let is_address = entity.0[IP] != Name::Absent;
        let applies = |kind: &QuotaKind| kind.key() == key && (*kind == QuotaKind::Connection) == is_address;
        let kind = match QuotaKind::ALL.into_iter().find(applies) {
            Some(kind) => kind,
            None if value.is_none() => return Ok(()),
            None if is_address => return Err("the only quota of an address is connection_creation_rate"),
            None => {
                return Err(
                    "the quota must be producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate",
                );
            }
        };
        if let Some(value) = value {
            if !value.is_finite() || value <= 0.0 {
                return Err("a quota must be a finite number above 0. Remove the quota to lift the limit");
            }
            if kind.integer_max().is_some_and(|max| !(1.0..=max).contains(&value) || value.fract() > 1e-6) {
                return Err("a byte rate must be a 64-bit integer, and a connection rate a 32-bit integer");
            }
        }
        self.0[kind as usize] = value;
        Ok(())
    }
}

/// An entity's quotas in the catalogue.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(crate) struct QuotaRecord {
    entity: Vec<StoredName>,
    values: Vec<StoredValue>,
}

#[derive(Debug, Clone, PartialEq, Message)]
struct StoredName {
    entity_type: String,
    #[field(nullable = "0+")]
    name: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Message)]
struct StoredValue {
    key: String,
    value: f64,
}

impl QuotaRecord {
    pub(crate) fn new(entity: &Entity, values: &Values) -> Self {
        let name = |(entity_type, name): (&str, Option<&str>)| StoredName {
            entity_type: entity_type.to_owned(),
            name: name.map(str::to_owned),
        };
        let value = |(key, value): (&str, f64)| StoredValue { key: key.to_owned(), value };
        Self { entity: entity.parts().map(name).collect(), values: values.entries().map(value).collect() }
    }

    pub(super) fn parse(&self) -> Result<(Entity, Values), &'static str> {
        let entity = Entity::parse(self.entity.iter().map(|part| (&*part.entity_type, part.name.as_deref())))?;
        let mut values = Values::default();
        self.values.iter().try_for_each(|stored| values.set(&entity, &stored.key, Some(stored.value)))?;
        Ok((entity, values))
    }
}
