//! The set-up commands' warning about tables that anonymous roles can use.

use std::io::Write;

use pillion_console::problems::DatabaseUsers;

use super::text::escaped;

pub(super) async fn warn_of_exposure(users: DatabaseUsers<'_>) -> std::io::Result<()> {
    let mut exposed = users.exposures().await.into_iter();
    exposed.try_for_each(|problem| writeln!(std::io::stderr(), "warning: {}", escaped(&problem.message())))
}
