//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use std::collections::BTreeMap;
use std::fmt;

use pillion_wire::ErrorCode;
use pillion_wire::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use pillion_wire::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::{Admin, AdminError, Route, first_retriable, refused};

/// The clients that a quota applies to: a user, a client id, both, or an IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity(BTreeMap<String, Option<String>>);

impl QuotaEntity {
    /// Adds a part of type `user`, `client-id` or `ip`. The name `None` is the default entity of that type.
    #[must_use]
    pub fn with(mut self, entity_type: &str, name: Option<&str>) -> Self {
        self.0.insert(entity_type.to_owned(), name.map(str::to_owned));
        self
    }

    /// Each part's type and name, with the user first.
    pub fn parts(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().rev().map(|(entity_type, name)| (entity_type.as_str(), name.as_deref()))
    }
}

impl fmt::Display for QuotaEntity {
    /// `user alice, default client-id`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts().map(|(entity_type, name)| match name {
            Some(name) => format!("{entity_type} {name}"),
            None => format!("default {entity_type}"),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

/// The quotas of one entity.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientQuotas {
    /// The entity.
    pub entity: QuotaEntity,
    /// The limits by Kafka's keys, such as `producer_byte_rate`.
    pub values: BTreeMap<String, f64>,
}

impl Admin {
    /// Every entity that has a quota, sorted.
    ///
    /// # Errors
    /// [`AdminError::Refused`], and [`AdminError::Client`] without a response.
    pub async fn describe_client_quotas(&self) -> Result<Vec<ClientQuotas>, AdminError> {
        let request = DescribeClientQuotasRequest { components: Vec::new(), strict: false };
        let response = self.ask(Route::Any, &request, |response| ErrorCode::from_code(response.error_code)).await?;
        refused("DescribeClientQuotas", "the cluster", response.error_code, response.error_message)?;
        let entries = response.entries.unwrap_or_default().into_iter().map(|entry| ClientQuotas {
            entity: QuotaEntity(entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect()),
            values: entry.values.into_iter().map(|value| (value.key, value.value)).collect(),
        });
        let mut quotas: Vec<_> = entries.collect();
        quotas.sort_unstable_by(|left, right| left.entity.parts().cmp(right.entity.parts()));
        Ok(quotas)
    }

    /// Sets the quotas that have a value and removes those with `None`. Other quotas of the entity stay.
    ///
    /// # Errors
    /// [`AdminError::Refused`], and [`AdminError::Client`] without a response.
    pub async fn alter_client_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &[(&str, Option<f64>)],
    ) -> Result<(), AdminError> {
        const API: &str = "AlterClientQuotas";
        let parts = entity.parts().map(|(entity_type, name)| EntityData {
            entity_type: entity_type.to_owned(),
            entity_name: name.map(str::to_owned),
        });
        let operations = changes.iter().map(|(key, value)| OpData {
            key: (*key).to_owned(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        });
        let entries = vec![EntryData { entity: parts.collect(), ops: operations.collect() }];
        let request = AlterClientQuotasRequest { entries, validate_only: false };
        let response = self
            .ask(Route::Any, &request, |response| first_retriable(response.entries.iter().map(|one| one.error_code)))
            .await?;
        match response.entries.into_iter().next() {
            Some(result) => refused(API, &entity.to_string(), result.error_code, result.error_message),
            None => Err(AdminError::NotAnswered { api: API, resource: entity.to_string() }),
        }
    }
}
