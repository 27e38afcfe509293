SELECT current_setting('server_version_num')::int4 AS version,
       pg_is_in_recovery() AS standby,
       coalesce(current_setting('quorumlock.session', true), '') AS nonce,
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
       -- Times are in milliseconds.
       (1000 * extract(epoch FROM coalesce(
           nullif(current_setting('quorumlock.longest_ttl', true), ''), '30s')::interval))::int8 AS max_ttl,
       (1000 * extract(epoch FROM began))::int8 AS started,
       (1000 * extract(epoch FROM clock_timestamp() - began))::int8 AS uptime,
       -- The upper half of the system identifier is the time of initdb.
       (1000 * (extract(epoch FROM began) - (system_identifier >> 32)))::int8 AS age_at_start
FROM pg_control_system(),
     -- A backend crash also drops all locks. It restarts the checkpointer, but not the postmaster.
     (SELECT greatest(pg_postmaster_start_time(), max(backend_start)) AS began
      FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer') AS server
