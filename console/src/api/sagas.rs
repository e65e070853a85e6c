//! Sagas, as the service that keeps them tells of them.

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};

use super::Api;
use super::error::ApiError;
use crate::memory::Reservation;
use crate::saga_service::{OrderWithSaga, SagaService, SagaServiceError, SagaSummary};

/// Which sagas.
#[derive(Debug, Deserialize)]
pub(super) struct Wanted {
    #[serde(default)]
    state: StateWanted,
}

/// How they stand. Stuck ones are running, too.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum StateWanted {
    #[default]
    Running,
    Stuck,
    Completed,
    Compensated,
    Aborted,
}

impl StateWanted {
    /// The service's own words for it.
    fn words(self) -> &'static [&'static str] {
        match self {
            Self::Running => &["started", "compensating"],
            Self::Stuck => &["stuck"],
            Self::Completed => &["completed"],
            Self::Compensated => &["compensated"],
            Self::Aborted => &["aborted"],
        }
    }
}

/// Which order's.
#[derive(Debug, Deserialize)]
pub(super) struct Asked {
    id: String,
}

/// The response of `/api/sagas`.
#[derive(Debug, Default, Serialize)]
pub(super) struct SagaList {
    url: Option<String>,
    sagas: Vec<SagaSummary>,
}

/// Answers `/api/sagas`; without a service, `url` is null and there are none.
pub(super) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(wanted): Query<Wanted>,
) -> Result<Json<SagaList>, ApiError> {
    let Some(service) = service(&api, &memory) else { return Ok(Json(SagaList::default())) };
    let mut sagas = Vec::new();
    for word in wanted.state.words() {
        sagas.extend(service.sagas(word).await?);
    }
    // One that moves on between two questions is in both answers.
    sagas.sort_by(|one, other| one.order_id.cmp(&other.order_id));
    sagas.dedup_by(|one, other| one.order_id == other.order_id);
    Ok(Json(SagaList { url: Some(service.url().to_owned()), sagas }))
}

/// Answers `/api/saga`: an order with its saga's steps.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(asked): Query<Asked>,
) -> Result<Json<OrderWithSaga>, ApiError> {
    let Some(service) = service(&api, &memory) else {
        return Err(ApiError::missing("no saga service is configured; set ui.sagas.url"));
    };
    Ok(Json(service.order(&asked.id).await?))
}

fn service(api: &Api, memory: &Reservation) -> Option<SagaService> {
    // A body is in memory as received, as parsed, and as sent on.
    let bytes_max = memory.bytes() / 4;
    api.config.sagas_url.clone().or_else(|| api.watched.sagas_url()).map(|url| SagaService::new(&url, bytes_max))
}

impl From<SagaServiceError> for ApiError {
    fn from(error: SagaServiceError) -> Self {
        match error {
            SagaServiceError::UnknownOrder => Self::missing(error.to_string()),
            SagaServiceError::TooLate { .. } => Self::new(StatusCode::GATEWAY_TIMEOUT, error.to_string()),
            other => Self::upstream(&other),
        }
    }
}
