//! Registers Avro schemas, and waits for a schema registry that is unavailable without giving up the slot.

use std::time::Duration;

use crate::capture::Subject;
use crate::connector::error::{ConnectorError, Ended};
use crate::connector::stream::writer::Writer;
use crate::connector::waiting::Waiting;
use crate::handle::Connector;
use crate::publish::Publisher;
use crate::registry::{Registry, RegistryError};
use crate::status::{State, Status};

/// After this time without an id, what was sent is committed, so that the broker's transaction does not time out.
const COMMIT_DELAY: Duration = Duration::from_millis(200);

/// The schema registry during one session.
pub(super) struct Schemas<'a> {
    registry: Registry,
    status: &'a Status,
}

impl<'a> Schemas<'a> {
    pub(super) fn new(connector: &'a Connector) -> Result<Schemas<'a>, Ended> {
        Ok(Schemas { registry: Registry::new(&connector.capture.registry).map_err(fatal)?, status: &connector.status })
    }

    /// Gives each subject its schema's id.
    pub(super) async fn register<P: Publisher>(
        &mut self,
        subjects: Vec<&Subject>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        for subject in subjects {
            let id = {
                let mut waiting = std::pin::pin!(self.wait_for_id(subject.name(), subject.schema_text()));
                match tokio::time::timeout(COMMIT_DELAY, &mut waiting).await {
                    Ok(id) => id,
                    Err(_) => {
                        if writer.has_uncommitted() && !writer.is_mid_change() {
                            writer.commit().await?;
                        }
                        waiting.await
                    }
                }
            };
            subject.set_id(id.map_err(fatal)?);
        }
        Ok(())
    }

    async fn wait_for_id(&mut self, subject: &str, schema: &str) -> Result<u32, RegistryError> {
        let mut waiting = Waiting::new("the schema registry");
        loop {
            match self.registry.register(subject, schema).await {
                Err(error) if error.is_retryable() => {
                    self.status.set_state(State::WaitingForBroker);
                    self.status.set_error(&error.to_string());
                    tokio::time::sleep(waiting.failed(error.to_string())).await;
                }
                outcome => {
                    if waiting.has_said() && outcome.is_ok() {
                        waiting.recovered();
                        self.status.set_state(State::Streaming);
                    }
                    return outcome;
                }
            }
        }
    }
}

fn fatal(error: RegistryError) -> Ended {
    Ended::Fatal(ConnectorError::other(error))
}
