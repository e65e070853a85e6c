//! The ACLs, quotas and SCRAM credentials of a metadata log, as catalogue records. Pure.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::record::{ClientQuotaRecord, SecurityRecord, UserScramCredentialRecord};
use crate::metadata::catalogue::{CatalogueError, EncodedEntries};
use crate::security::authentication::credentials::{self, CredentialRecord};
use crate::security::authentication::scram::ScramMechanism;
use crate::security::authorizer::{ACL_PREFIX, Acl};
use crate::security::quotas::{Entity, QUOTA_PREFIX, QuotaRecord, Values};

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct SecurityImage {
    /// They are not validated: dropping one could open a resource.
    acls: BTreeMap<Uuid, Acl>,
    quotas: BTreeMap<Entity, Values>,
    /// By their keys in the catalogue.
    credentials: BTreeMap<String, CredentialRecord>,
}

impl SecurityImage {
    pub(super) fn replay(&mut self, record: SecurityRecord) {
        let key =
            |mechanism, user: &str| ScramMechanism::from_code(mechanism).map(|known| credentials::key(known, user));
        match record {
            SecurityRecord::Acl(record) => {
                let acl = Acl {
                    resource_type: record.resource_type,
                    pattern_type: record.pattern_type,
                    name: record.resource_name,
                    principal: record.principal,
                    host: record.host,
                    operation: record.operation,
                    permission: record.permission_type,
                };
                self.acls.insert(record.id, acl);
            }
            SecurityRecord::RemoveAcl(removed) => drop(self.acls.remove(&removed.id)),
            SecurityRecord::Quota(quota) => {
                if let Err(reason) = self.change_quota(&quota) {
                    tracing::warn!(entity = ?quota.entity, "skipping a Kafka quota that cannot be imported: {reason}");
                }
            }
            SecurityRecord::Credential(credential) => {
                let UserScramCredentialRecord { name, mechanism, salt, stored_key, server_key, iterations } =
                    credential;
                match key(mechanism, &name) {
                    Some(key) => drop(
                        self.credentials.insert(key, CredentialRecord { salt, stored_key, server_key, iterations }),
                    ),
                    None => {
                        tracing::warn!(user = ?name, mechanism, "skipping a credential of an unknown SCRAM mechanism")
                    }
                }
            }
            SecurityRecord::RemoveCredential(removed) => {
                if let Some(key) = key(removed.mechanism, &removed.name) {
                    self.credentials.remove(&key);
                }
            }
        }
    }

    pub(super) fn encode(self, entries: &mut EncodedEntries) -> Result<(), CatalogueError> {
        let quotas = self.quotas.iter().filter(|(_, values)| !values.is_empty());
        entries.add(QUOTA_PREFIX, quotas.map(|(entity, values)| (entity.key(), QuotaRecord::new(entity, values))))?;
        entries.add(ACL_PREFIX, self.acls.into_iter().map(|(id, acl)| (id.to_string(), acl)))?;
        entries.add(credentials::PREFIX, self.credentials)
    }

    fn change_quota(&mut self, quota: &ClientQuotaRecord) -> Result<(), &'static str> {
        let entity = Entity::parse(quota.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref())))?;
        self.quotas.entry(entity.clone()).or_default().set(&entity, &quota.key, (!quota.remove).then_some(quota.value))
    }
}
