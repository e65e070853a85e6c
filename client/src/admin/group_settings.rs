//! Group configs: settings such as `share.auto.offset.reset` that the broker stores by group id.

use pillion_wire::ErrorCode;
use pillion_wire::messages::DescribeConfigsRequest;
use pillion_wire::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};

use super::{Admin, AdminError, ConfigChange, Route, refused};

/// The resource type of a group.
const GROUP: i8 = 32;
/// The source of a value that is set for the group.
const DYNAMIC_GROUP_CONFIG: i8 = 8;

/// One setting of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSetting {
    /// The key.
    pub name: String,
    /// The effective value, if there is one.
    pub value: Option<String>,
    /// Whether the value is set for this group, rather than being the broker's default.
    pub is_set: bool,
}

impl Admin {
    /// The settings of a group, ordered by name. The group does not have to exist.
    ///
    /// # Errors
    /// [`AdminError::Refused`], also from Kafka before 4.0; [`AdminError::Client`] without a response.
    pub async fn group_settings(&self, group_id: &str) -> Result<Vec<GroupSetting>, AdminError> {
        const API: &str = "DescribeConfigs";
        let resource = DescribeConfigsResource {
            resource_type: GROUP,
            resource_name: group_id.to_owned(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
        let response = self.ask(Route::Any, &request, |_| ErrorCode::None).await?;
        let result = response.results.into_iter().next();
        let result = result.ok_or(AdminError::NotAnswered { api: API, resource: group_id.to_owned() })?;
        refused(API, group_id, result.error_code, result.error_message)?;
        let setting = |entry: DescribeConfigsResourceResult| GroupSetting {
            name: entry.name,
            value: entry.value,
            is_set: entry.config_source == DYNAMIC_GROUP_CONFIG,
        };
        let mut settings: Vec<_> = result.configs.into_iter().map(setting).collect();
        settings.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(settings)
    }

    /// Changes settings of a group, all or none. The group does not have to exist.
    ///
    /// # Errors
    /// [`AdminError::Refused`], as INVALID_CONFIG; [`AdminError::Client`] without a response.
    pub async fn alter_group_settings(&self, group_id: &str, changes: Vec<ConfigChange>) -> Result<(), AdminError> {
        self.alter_resource((GROUP, group_id.to_owned(), Route::Any), changes).await
    }
}
