//! The parameters of other drivers and pools that affect neither the destination nor the security of a connection.
//!
//! They are listed by name, because an unknown parameter may be a misspelled `sslmode` or a part of a password.

const NAMES: [&str; 10] = [
    // pgJDBC
    "adaptiveFetch adaptiveFetchMaximum adaptiveFetchMinimum allowEncodingChanges assumeMinServerVersion autosave \
     binaryTransfer binaryTransferDisable binaryTransferEnable cancelSignalTimeout cleanupSavepoints \
     databaseMetadataCacheFields databaseMetadataCacheFieldsMiB defaultRowFetchSize disableColumnSanitiser \
     escapeSyntaxCallMode groupStartupParameters hideUnprivilegedObjects hostRecheckSeconds logServerErrorDetail \
     logUnclosedConnections loggerFile loggerLevel logLevel maxResultBuffer maxSendBufferSize preferQueryMode \
     prepareThreshold preparedStatementCacheQueries preparedStatementCacheSizeMiB protocolVersion queryTimeout \
     quoteReturningIdentifiers readOnly readOnlyMode receiveBufferSize reWriteBatchedInserts sendBufferSize socketTimeout \
     sslResponseTimeout stringtype tcpKeepAlive tcpNoDelay unknownLength",
    // MySQL's JDBC driver, whose parameters are often copied into PostgreSQL URLs
    "allowMultiQueries allowPublicKeyRetrieval autoReconnect cachePrepStmts characterEncoding createDatabaseIfNotExist rewriteBatchedStatements \
     serverTimezone useTimezone useUnicode zeroDateTimeBehavior",
    // asyncpg, psycopg, SQLAlchemy and Django
    "async_fallback atomic_requests autocommit command_timeout conn_health_checks conn_max_age \
     disable_server_side_cursors max_cacheable_statement_size max_cached_statement_lifetime \
     max_inactive_connection_lifetime max_overflow max_size min_size pool_pre_ping pool_recycle pool_size \
     prepared_statement_cache_size",
    // Prisma, and the labels in Supabase's pooled URLs
    "connection_limit max_connection_lifetime max_idle_connection_lifetime pgbouncer pool_timeout statement_cache_size supa \
     workaround",
    // Doctrine
    "charset persistent serverVersion",
    // Active Record and Sequel
    "advisory_locks checkout_timeout encoding idle_timeout max_connections min_connections min_messages pool \
     prepared_statements reaping_frequency reconnect schema_search_path variables[lock_timeout] variables[statement_timeout]",
    // pgx, pq, Bun, sqlx and golang-migrate
    "binary_parameters default_query_exec_mode description_cache_capacity dial_timeout disable_prepared_binary_result \
     pool_health_check_period pool_max_conn_idle_time pool_max_conn_lifetime pool_max_conn_lifetime_jitter pool_max_conns \
     pool_min_conns pool_min_idle_conns prefer_simple_protocol statement_cache_capacity statement_cache_mode \
     read_timeout write_timeout x-migrations-table x-migrations-table-quoted x-multi-statement x-statement-timeout",
    // node-postgres and Postgres.js
    "connectionTimeoutMillis fetch_types idleTimeoutMillis keepAlive max max_lifetime min prepare uselibpqcompat",
    // Other pools
    "maximumPoolSize maxPoolSize minimumIdle minPoolSize pooling queue_interval queue_target",
    // Settings of the application's sessions, which several drivers pass to the server
    "client_min_messages DateStyle default_transaction_isolation extra_float_digits idle_in_transaction_session_timeout \
     idle_session_timeout IntervalStyle jit lock_timeout plan_cache_mode search_path standard_conforming_strings \
     statement_timeout TimeZone transaction_timeout work_mem",
];

/// Whether `name` is one of them. Drivers spell the same name in different cases, and with or without separators.
pub(super) fn contains(name: &str) -> bool {
    NAMES.iter().flat_map(|names| names.split(' ')).any(|listed| letters(listed).eq(letters(name)))
}

fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| !b"_-".contains(byte)).map(|byte| byte.to_ascii_lowercase())
}
