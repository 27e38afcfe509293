SELECT current_setting('server_version_num')::int4 AS version,
       pg_is_in_recovery() AS standby,
       -- A null resets the setting to the value with which this backend was started. No SET changes that
       -- value, be it a pooler's or a login trigger's, and it outranks the defaults of a role or database.
       coalesce(set_config('quorumlock.session', NULL, true), '') AS nonce,
       inet_client_addr() AS client_ip,
       inet_client_port() AS client_port,
       pg_backend_pid() AS pid,
       current_setting('max_connections')::int4 AS max_connections,
       current_setting('max_connections')::int4 - current_setting('superuser_reserved_connections')::int4
           - coalesce(current_setting('reserved_connections', true), '0')::int4 AS unreserved_connections,
       -- A hardened server may deny or lack these, and would log an error for each connection that tried them.
       has_any_column_privilege('pg_catalog.pg_roles', 'SELECT') AS shows_roles,
       has_any_column_privilege('pg_catalog.pg_database', 'SELECT') AS shows_databases,
       to_regproc('pg_catalog.plpgsql_call_handler') IS NOT NULL AS knows_plpgsql,
       -- Unlike the step from replica to logical, the one from minimal takes a restart in every version.
       current_setting('wal_level') <> 'minimal' AS allows_standbys,
       -- The upper half of the system identifier is the time of initdb.
       system_identifier >> 32 AS created_secs,
       -- The other times are in milliseconds.
       (1000 * extract(epoch FROM coalesce(
           nullif(current_setting('quorumlock.longest_ttl', true), ''), '30s')::interval))::int8 AS max_ttl,
       (1000 * extract(epoch FROM clock_timestamp()))::int8 AS now,
       -- A backend crash also drops all locks. It restarts the checkpointer, but not the postmaster.
       (1000 * extract(epoch FROM greatest(pg_postmaster_start_time(), checkpointer)))::int8 AS started,
       checkpointer IS NOT NULL AS shows_processes,
       (1000 * extract(epoch FROM wal_writer))::int8 AS wal_writer
FROM pg_control_system(),
     (SELECT max(backend_start) FILTER (WHERE backend_type = 'checkpointer') AS checkpointer,
             max(backend_start) FILTER (WHERE backend_type = 'walwriter') AS wal_writer
      FROM pg_stat_get_activity(NULL)) AS processes
