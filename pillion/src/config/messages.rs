//! Chooses the connector that publishes a database's emitted messages.
//!
//! A message of `pg_logical_emit_message` belongs to no publication, so every slot of the database receives it.
//! Invariant: of the connectors of one process, at most one publishes the messages of a database and prefix.

use std::collections::BTreeMap;

use super::connectors::Connector;

/// Turns messages off for all but one connector of each database and prefix, and returns a warning for each such
/// group. The first that sets the prefix explicitly publishes, or else the first.
pub(super) fn assign(candidates: &mut [Connector], is_explicit: impl Fn(&Connector) -> bool) -> Vec<String> {
    let mut groups: BTreeMap<_, Vec<&mut Connector>> = BTreeMap::new();
    for candidate in candidates {
        let Some(prefix) = candidate.config.published_message_prefix() else { continue };
        let url = &candidate.config.postgres;
        let group = (url.database().to_owned(), prefix.to_owned(), url.host().to_lowercase(), url.port());
        groups.entry(group).or_default().push(candidate);
    }
    let mut warnings = Vec::new();
    for ((database, prefix, ..), mut others) in groups.into_iter().filter(|(_, group)| group.len() > 1) {
        let publisher = others.remove(others.iter().position(|one| is_explicit(one)).unwrap_or(0)).name();
        for other in &mut others {
            "none".clone_into(&mut other.config.message_prefix);
        }
        let others = others.iter().map(|other| other.name()).collect::<Vec<_>>().join(", ");
        warnings.push(format!(
            "several connectors of database {database} have message.prefix={prefix}, and each would publish every \
             emitted message. The connector {publisher} publishes them; message.prefix=none applies to {others}. Before \
             you add connectors, set message.prefix explicitly: {prefix} for {publisher}, and none for the others"
        ));
    }
    warnings
}
