-- Fences, which reject stale lock holders, and idempotency keys, which detect repeated operations.
--
-- Run this in each database, as a user who may create a schema. It is idempotent:
--     psql --set ON_ERROR_STOP=1 --single-transaction --file barriers.sql
-- Then, for each user that writes:
--     GRANT USAGE ON SCHEMA quorumlock TO app;
--     GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA quorumlock TO app;
-- and for the user that calls quorumlock.forget():
--     GRANT USAGE ON SCHEMA quorumlock TO janitor;
--     GRANT SELECT, UPDATE, DELETE ON ALL TABLES IN SCHEMA quorumlock TO janitor;
--
-- Each function is called in the transaction of the write that it protects. All of them are
-- correct at every isolation level. PostgreSQL 11 or newer.

CREATE SCHEMA IF NOT EXISTS quorumlock;

-- The latest holder of each resource.
CREATE TABLE IF NOT EXISTS quorumlock.fences (
    resource text PRIMARY KEY,
    fence    bigint NOT NULL CHECK (fence > 0),
    token    text NOT NULL,
    shown    timestamptz NOT NULL
);

-- Completed operations and their results. The payload is kept as its SHA-256.
CREATE TABLE IF NOT EXISTS quorumlock.keys (
    key      text PRIMARY KEY,
    payload  bytea NOT NULL,
    result   text,
    claimed  timestamptz NOT NULL
);

-- Rejects a stale holder, and blocks other holders until the transaction ends.
-- Call it first in a transaction: anything read earlier may be out of date.
-- Fails with QL001 if a newer holder has passed; the detail is that holder's fencing token.
CREATE OR REPLACE FUNCTION quorumlock.fence(resource text, fence bigint, token text)
RETURNS void LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    seen bigint;
BEGIN
    INSERT INTO quorumlock.fences AS last (resource, fence, token, shown)
    VALUES ($1, $2, $3, clock_timestamp())
    ON CONFLICT (resource) DO UPDATE
        SET fence = excluded.fence, token = excluded.token, shown = excluded.shown
        WHERE last.fence < excluded.fence
           OR (last.fence = excluded.fence AND last.token = excluded.token);
    IF NOT FOUND THEN
        SELECT last.fence INTO seen FROM quorumlock.fences AS last WHERE last.resource = $1;
        RAISE EXCEPTION 'stale holder of "%": it has the fencing number %, and % was seen', $1, $2, seen
            USING ERRCODE = 'QL001', DETAIL = seen;
    END IF;
END $$;

-- The same within a namespace, for services whose equal names are different locks, as under
-- different prefixes. The empty namespace is that of the function above. Other rows are named
-- \x"NAMESPACE":RESOURCE; outside a namespace, the libraries follow a leading \x with hex digits.
CREATE OR REPLACE FUNCTION quorumlock.fence(resource text, fence bigint, token text, namespace text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM quorumlock.fence(
        CASE WHEN $4 = '' THEN $1 ELSE chr(92) || 'x' || CAST(to_json($4) AS text) || ':' || $1 END,
        $2, $3);
END $$;

-- Claims a key. If `first` is false, `result` is what the first transaction stored. A concurrent
-- claim is awaited, and leaves no trace if it rolls back. Passing the result as `known` lets `once`
-- be the last statement before COMMIT, or before ROLLBACK if another transaction was first.
-- Fails with QL002 if the key was used for another payload.
CREATE OR REPLACE FUNCTION quorumlock.once(
    key text, payload text, known text DEFAULT NULL, OUT first boolean, OUT result text)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    digest bytea := sha256(convert_to($2, 'UTF8'));
    same boolean;
BEGIN
    LOOP
        INSERT INTO quorumlock.keys (key, payload, result, claimed)
        VALUES ($1, digest, $3, clock_timestamp())
        ON CONFLICT (key) DO NOTHING;
        first := FOUND;
        IF first THEN
            result := $3;
            RETURN;
        END IF;
        SELECT done.payload = digest, done.result INTO same, result
            FROM quorumlock.keys AS done WHERE done.key = $1;
        -- Not found: it was forgotten between the two statements, and is free again.
        IF FOUND THEN
            EXIT;
        END IF;
    END LOOP;
    IF NOT same THEN
        RAISE EXCEPTION 'the key "%" was used for another payload', $1 USING ERRCODE = 'QL002';
    END IF;
END $$;

-- Stores the result that repeats will receive. Returns it, so that the call fits into the
-- statement that produces it.
-- Fails with QL003 unless the key was claimed, by `once`, and has no result yet.
CREATE OR REPLACE FUNCTION quorumlock.store(key text, result text)
RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    UPDATE quorumlock.keys AS done SET result = $2 WHERE done.key = $1 AND done.result IS NULL;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the key "%" was not claimed, or has its result', $1 USING ERRCODE = 'QL003';
    END IF;
    RETURN $2;
END $$;

-- Deletes keys and fences older than `age`, and returns their count. A later repeat or stale holder
-- goes undetected, so choose an age above any job delay or transaction length. Fences in use are
-- skipped: waiting for one would block every other writer.
CREATE OR REPLACE FUNCTION quorumlock.forget(age interval)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    keys bigint;
    fences bigint;
BEGIN
    DELETE FROM quorumlock.keys AS done WHERE done.claimed < now() - $1;
    GET DIAGNOSTICS keys = ROW_COUNT;
    DELETE FROM quorumlock.fences AS last WHERE last.resource IN (
        SELECT old.resource FROM quorumlock.fences AS old WHERE old.shown < now() - $1
        FOR UPDATE SKIP LOCKED);
    GET DIAGNOSTICS fences = ROW_COUNT;
    RETURN keys + fences;
END $$;
