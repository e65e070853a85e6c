//! Checks that the client which holds a standby's slot publishes to the standby's cluster.

use std::time::Duration;

use crate::config::{ConnectorConfig, Delivery};
use crate::handle::Connector;
use crate::postgres::{Control, ControlError, Lsn};
use crate::preflight;
use crate::progress::SourceName;
use crate::publish::inspection;

const INTERVAL: Duration = Duration::from_secs(10);

/// Records in the status whether the slot's changes go elsewhere.
pub(super) async fn watch_holder(control: &Control, connector: &Connector) -> Result<!, ControlError> {
    let first = confirmed(control, connector).await?;
    let mut previous = first;
    let mut verified = first;
    let mut source = None;
    loop {
        let current = confirmed(control, connector).await?;
        let mut finding = preflight::foreign_holder(control.client(), &connector.slot).await?;
        // A connector commits its progress before it confirms a position. The previous one leaves time for that to be visible.
        if finding.is_none() && previous > verified && connector.delivery == Delivery::ExactlyOnce {
            if source.is_none() {
                source = super::source_name(control, connector).await.ok();
            }
            match published(connector, source.as_ref()).await {
                Some(position) if position >= previous => verified = position,
                Some(_) => {
                    let holder = preflight::holder(control.client(), &connector.slot).await?;
                    finding = holder.map(|holder| {
                        format!("slot {} is in use by {holder}, whose progress is not in this cluster", connector.slot)
                    });
                }
                None => {}
            }
        }
        connector.status.source().set_other_consumer(finding);
        previous = current;
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn confirmed(control: &Control, config: &ConnectorConfig) -> Result<Lsn, ControlError> {
    Ok(preflight::slot_state(control, &config.slot).await?.map_or(Lsn::ZERO, |slot| slot.confirmed_flush))
}

/// The position up to which this cluster has the slot's changes; `None` if it does not respond.
async fn published(config: &ConnectorConfig, source: Option<&SourceName>) -> Option<Lsn> {
    let progress = inspection::progress(config, source?).await.ok()?;
    Some(progress.map_or(Lsn::ZERO, |progress| progress.slot_limit()))
}
