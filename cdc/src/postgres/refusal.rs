//! What Postgres' refusals mean and what to do about them: the same words for both connections.

const POOLER: &str = "; the address belongs to a connection pooler. Connect to PostgreSQL directly, or set source.mode=polling, which works through a pooler";

/// What to do about a refusal in these words of the server's, to be put behind them; empty where they say it all.
///
/// SQLSTATEs are too coarse here: 28000 alone stands for half of these. A server that speaks another language
/// (`lc_messages`) gets its words without the hint.
pub(crate) fn hint(reason: &str) -> &'static str {
    let hints: [(&[&str], &str); 15] = [
        (
            &["no pg_hba.conf entry for replication connection"],
            "; the server received a physical replication request, which means that a pooler or proxy is in between. Connect to PostgreSQL directly, or set source.mode=polling, which works through a pooler",
        ),
        (
            &["pg_hba.conf", "no encryption"],
            "; add a `host` line for the role to pg_hba.conf, or, if it has a `hostssl` line, connect with sslmode=require or verify-full",
        ),
        (
            &["pg_hba.conf"],
            "; add a `host` or `hostssl` line for the role and the database to pg_hba.conf (a logical slot needs no `replication` line), and reload the server",
        ),
        (
            &["connection requires a valid client certificate"],
            "; set sslcert and sslkey to the role's client certificate and key",
        ),
        (
            &["certificate authentication failed"],
            "; set sslcert and sslkey to a certificate whose common name is the role name, or map the name in pg_ident.conf",
        ),
        (
            &["unsupported startup parameter"],
            "; a connection pooler (PgBouncer) does not forward replication connections. Connect to PostgreSQL directly, or set source.mode=polling, which works through a pooler",
        ),
        (&["replication connections are not supported"], POOLER),
        (&["RDS Proxy", "replication"], POOLER),
        // A pooler that drops the startup parameter `replication` opens an ordinary session.
        (&["syntax error", "IDENTIFY_SYSTEM"], POOLER),
        (
            &["password authentication failed"],
            "; check the user and password in postgres.url or postgres.replication.url, PGPASSWORD or the password file",
        ),
        (
            &["permission denied for database"],
            "; as the database's owner, run `GRANT CONNECT ON DATABASE … TO …` for this role",
        ),
        (
            &["must be superuser", "replication role"],
            "; run `ALTER ROLE … REPLICATION` (RDS: GRANT rds_replication TO …; Cloud SQL: ALTER USER … WITH REPLICATION)",
        ),
        (
            &["permission denied to start WAL sender"],
            "; run `ALTER ROLE … REPLICATION` (RDS: GRANT rds_replication TO …; Cloud SQL: ALTER USER … WITH REPLICATION)",
        ),
        (
            &["publication", "does not exist"],
            "; the slot contains changes from a time when the publication did not exist. If publication.name was changed, set it back. Otherwise run `pillion recover`. With delivery=at-least-once, drop the slot and its backup copies, which `pillion doctor` lists, and run init again to recreate the slot. Then use `pillion outbox republish --from TIME` to publish the rows that were committed without the publication, or `pillion cdc resync TABLE` for captured tables, whose changes from that time are lost",
        ),
        (
            &["can no longer", "replication slot"],
            "; the slot is invalidated. Run `pillion recover`. With delivery=at-least-once, drop the slot, run `pillion outbox init`, and publish the missing events with `pillion outbox republish --from TIME`",
        ),
    ];
    let fits = |words: &[&str]| words.iter().all(|word| reason.contains(word));
    hints.iter().find(|(words, _)| fits(words)).map_or("", |(_, hint)| hint)
}

#[cfg(test)]
mod tests {
    use super::{POOLER, hint};

    #[test]
    fn a_pooler_is_recognized_by_its_refusal() {
        assert_eq!(
            hint("Feature not supported: RDS Proxy currently doesn't support streaming replication mode."),
            POOLER
        );
        assert_eq!(hint("syntax error at or near \"IDENTIFY_SYSTEM\" (SQLSTATE 42601)"), POOLER);
        assert_eq!(hint("syntax error at or near \"outbox\""), "");
    }
}
