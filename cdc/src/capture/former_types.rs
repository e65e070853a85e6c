//! The types that were dropped while changes with their values were still in the WAL.
//!
//! A migration replaces an enum or a domain by creating a new type, altering the column and dropping the old type. The
//! catalog then lacks the type of earlier changes, so the user-defined types of captured columns are remembered. A type that
//! the connector has never seen is inferred from its name in the stream, and from the column's current type.

use std::collections::BTreeMap;

use crate::catalog::{ColumnDetails, TypeCatalog, TypeDetails, TypeKind};

/// The most types that are remembered, and the most names.
const TYPES_MAX: usize = 2048;
/// Lower OIDs belong to built-in types, which cannot be dropped.
const FIRST_USER_OID: u32 = 16_384;

/// Types by OID as the progress record has them: `b<name>`, `e`, `d<base>:<modifier>` or `a<element>:<delimiter>`. Labels
/// are omitted, because every commit carries the record.
pub(super) type StoredTypes = BTreeMap<u32, String>;

#[derive(Debug, Default)]
pub(super) struct FormerTypes {
    types: BTreeMap<u32, TypeDetails>,
    /// The names from pgoutput's Type messages. A domain has the name of its base type there.
    names: BTreeMap<u32, String>,
}

impl FormerTypes {
    /// Remembers the user-defined types of a catalog, and the types that they are built from.
    pub(super) fn observe(&mut self, catalog: &TypeCatalog) {
        for (id, _) in catalog.iter().filter(|(id, _)| *id >= FIRST_USER_OID) {
            self.types.extend(chain(id, |id| catalog.get(id)).map(|(id, details)| (id, details.clone())));
        }
        if self.types.len() > TYPES_MAX {
            self.types.retain(|id, _| catalog.get(*id).is_some());
        }
        while self.types.len() > TYPES_MAX {
            self.types.pop_last();
        }
    }

    pub(super) fn name(&mut self, id: u32, name: String) {
        if self.names.len() >= TYPES_MAX && !self.names.contains_key(&id) {
            self.names.pop_first();
        }
        self.names.insert(id, name);
    }

    /// The catalog of one described column whose type `id` is missing from `catalog`. `now` is the column as it is now.
    pub(super) fn catalog(&self, id: u32, now: Option<&ColumnDetails>, catalog: &TypeCatalog) -> TypeCatalog {
        let current = now.into_iter().flat_map(|now| chain(now.type_id, |id| catalog.get(id)));
        let current: Vec<_> = current.map(|(id, details)| (id, details.clone())).collect();
        let base = current.last().map(|(_, details)| details);
        let mut types: Vec<_> = chain(id, |id| self.types.get(&id)).map(|(id, found)| (id, found.clone())).collect();
        if let (Some((_, stored)), Some(base)) = (types.last_mut(), base)
            && stored.kind == (TypeKind::Enum { labels: Vec::new() })
            && matches!(base.kind, TypeKind::Enum { .. })
        {
            stored.clone_from(base);
        }
        match self.names.get(&id).filter(|_| types.is_empty()) {
            Some(name) => infer(id, name, now.map_or(-1, |now| now.type_modifier), &current),
            None => types.into_iter().collect(),
        }
    }

    pub(super) fn stored(&self) -> StoredTypes {
        let text = |details: &TypeDetails| match &details.kind {
            TypeKind::Base => Some(format!("b{}", details.name)),
            TypeKind::Enum { .. } => Some("e".to_owned()),
            TypeKind::Domain { base, modifier } => Some(format!("d{base}:{modifier}")),
            TypeKind::Array { element, delimiter } => Some(format!("a{element}:{delimiter}")),
            TypeKind::Range | TypeKind::Other => None,
        };
        self.types.iter().filter_map(|(id, details)| Some((*id, text(details)?))).collect()
    }

    /// Adds what an earlier process has stored.
    pub(super) fn restore(&mut self, stored: &StoredTypes) {
        let parse = |id: u32, text: &str| {
            let (letter, rest) = text.split_at_checked(1)?;
            let kind = match (letter, rest.split_once(':')) {
                ("b", _) => return Some(TypeDetails { name: rest.to_owned(), kind: TypeKind::Base }),
                ("e", _) => TypeKind::Enum { labels: Vec::new() },
                ("d", Some((base, modifier))) => {
                    TypeKind::Domain { base: base.parse().ok()?, modifier: modifier.parse().ok()? }
                }
                ("a", Some((element, delimiter))) => {
                    TypeKind::Array { element: element.parse().ok()?, delimiter: delimiter.parse().ok()? }
                }
                _ => return None,
            };
            Some(TypeDetails { name: format!("OID {id}"), kind })
        };
        for (id, details) in stored.iter().filter_map(|(id, text)| Some((*id, parse(*id, text)?))) {
            self.types.entry(id).or_insert(details);
        }
    }
}

/// A type, followed by its base or element type, and so on.
pub(super) fn chain<'a>(
    id: u32,
    get: impl Fn(u32) -> Option<&'a TypeDetails>,
) -> impl Iterator<Item = (u32, &'a TypeDetails)> {
    let first = get(id).map(|details| (id, details));
    let inner = move |(_, details): &(u32, &'a TypeDetails)| match details.kind {
        TypeKind::Domain { base: id, .. } | TypeKind::Array { element: id, .. } => Some((id, get(id)?)),
        _ => None,
    };
    std::iter::successors(first, inner).take(TYPES_MAX)
}

/// The type `id` by its `name`. `current` is the [`chain`] of the column's current type, which has `modifier`.
fn infer(id: u32, name: &str, modifier: i32, current: &[(u32, TypeDetails)]) -> TypeCatalog {
    // These are not the OIDs of types.
    const ELEMENT: u32 = 0;
    const BASE: u32 = 1;
    let element = name.strip_prefix('_');
    let name = element.unwrap_or(name);
    let named = |kind| TypeDetails { name: name.to_owned(), kind };
    let mut types = vec![(BASE, named(TypeKind::Base))];
    let scalar = match current.last().map(|(_, base)| base) {
        Some(base) if matches!(base.kind, TypeKind::Enum { .. }) && !super::mapping::is_known_name(name) => {
            base.clone()
        }
        // The stream lacks a domain's modifier, so the current one is assumed for the same base type.
        Some(base) if base.name == name => {
            let of_domain = |(_, details): &(u32, TypeDetails)| match details.kind {
                TypeKind::Domain { modifier, .. } => Some(modifier),
                _ => None,
            };
            named(TypeKind::Domain {
                base: BASE,
                modifier: current.iter().rev().find_map(of_domain).unwrap_or(modifier),
            })
        }
        _ => named(TypeKind::Base),
    };
    if element.is_some() {
        let delimiter = if name == "box" { b';' } else { b',' };
        types.push((id, named(TypeKind::Array { element: ELEMENT, delimiter })));
    }
    types.push((if element.is_some() { ELEMENT } else { id }, scalar));
    types.into_iter().collect()
}
