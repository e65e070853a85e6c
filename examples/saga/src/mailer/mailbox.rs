//! Where mails go: a file each, in the place of a mail server, or a line of the log.
//!
//! Invariant: a mail has an idempotency key, and one that was sent before is not sent again. Real providers take such a
//! key as a header of the request.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, Result};
use tokio::task::spawn_blocking;
use tracing::info;

use crate::events::Order;

/// Addresses at which nobody can be reached (RFC 2606).
const UNREACHABLE: &str = ".invalid";

/// A directory of mails, or none.
pub(super) struct Mailbox {
    directory: Option<PathBuf>,
}

/// What became of a mail.
pub(super) enum Delivery {
    Sent,
    /// It can never be sent, with the reason.
    Refused(String),
}

impl Mailbox {
    /// `directory` is made when it is missing; an empty one stands for the log.
    pub(super) async fn open(directory: &str) -> Result<Mailbox> {
        if directory.is_empty() {
            return Ok(Mailbox { directory: None });
        }
        tokio::fs::create_dir_all(directory).await.with_context(|| format!("MAIL_DIRECTORY={directory}"))?;
        Ok(Mailbox { directory: Some(directory.into()) })
    }

    /// Tells the customer how the order ended, once.
    pub(super) async fn deliver(&self, order: &Order, is_good_news: bool) -> Result<Delivery> {
        let Order { order_id, customer, quantity, sku, reason, .. } = order;
        if customer.ends_with(UNREACHABLE) {
            return Ok(Delivery::Refused(format!("{customer} cannot be reached")));
        }
        let outcome = if is_good_news { "confirmed" } else { "cancelled" };
        let because = reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let text = format!("Dear {customer}, your order of {quantity} {sku} is {outcome}{because}.\n");
        let Some(directory) = &self.directory else {
            info!("mail {order_id}-{outcome}: {}", text.trim_end());
            return Ok(Delivery::Sent);
        };
        let path = directory.join(format!("{order_id}-{outcome}.txt"));
        let failed = format!("cannot write {}", path.display());
        spawn_blocking(move || write_once(&path, &text)).await?.context(failed)?;
        Ok(Delivery::Sent)
    }
}

/// Whole or not at all, and the same whoever writes it.
fn write_once(path: &Path, text: &str) -> io::Result<()> {
    if fs::exists(path)? {
        return Ok(());
    }
    let draft = path.with_extension("draft");
    fs::write(&draft, text)?;
    match fs::rename(&draft, path) {
        // Another instance was quicker with the same.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}
