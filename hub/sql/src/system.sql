-- PostgreSQL's system tables, as far as tools read them to list tables and columns.
-- system.rs fills the tables whose names begin with an underscore. Their column names cannot clash with a query's.
CREATE TABLE _tables (_oid INTEGER PRIMARY KEY, _name TEXT, _description TEXT);
CREATE TABLE _columns (_table INTEGER, _number INTEGER, _name TEXT, _type INTEGER, _description TEXT);
CREATE TABLE _types (_oid INTEGER PRIMARY KEY, _array INTEGER, _name TEXT, _sql_name TEXT, _length INTEGER);
-- A view's column is sent as a boolean only if it comes from a column that is declared as one.
CREATE TABLE _session (_user TEXT, _database TEXT, _true BOOLEAN DEFAULT 1, _false BOOLEAN DEFAULT 0);
CREATE TABLE pg_settings (name TEXT COLLATE NOCASE, setting TEXT);

-- Descriptions refer to pg_class by its OID. It is not listed itself.
INSERT INTO _tables VALUES (1259, 'pg_class', NULL);

CREATE TABLE pg_namespace (oid INTEGER, nspname TEXT, nspowner INTEGER DEFAULT 10, nspacl TEXT);
INSERT INTO pg_namespace (oid, nspname) VALUES (11, 'pg_catalog'), (2200, 'public'), (13000, 'information_schema');

-- Empty, for outer joins.
CREATE TABLE pg_am (oid, amname);
CREATE TABLE pg_attrdef (oid, adrelid, adnum, adbin);
CREATE TABLE pg_collation (oid, collname, collnamespace);
CREATE TABLE pg_stat_user_tables (relid, schemaname, relname, n_live_tup);
CREATE TABLE pg_constraint (oid, conname, contype, conrelid, confrelid, conkey, confkey);
CREATE TABLE pg_proc (oid, proname, pronamespace);
CREATE TABLE pg_range (rngtypid, rngsubtype, rngmultitypid);
CREATE TABLE pg_index (indexrelid, indrelid, indisprimary, indisunique, indkey);
CREATE TABLE pg_depend (classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype);

CREATE VIEW pg_tablespace AS SELECT 1663 AS oid, 'pg_default' AS spcname, 10 AS spcowner;

CREATE VIEW pg_database AS
SELECT 1 AS oid, _database AS datname, 10 AS datdba, 6 AS encoding, 'C' AS datcollate, 'C' AS datctype,
  _false AS datistemplate, _true AS datallowconn, -1 AS datconnlimit, 1663 AS dattablespace, NULL AS datacl
FROM _session;

CREATE VIEW pg_roles AS
SELECT 16 AS oid, _user AS rolname, _false AS rolsuper, _true AS rolinherit, _false AS rolcreaterole,
  _false AS rolcreatedb, _true AS rolcanlogin, _false AS rolreplication, -1 AS rolconnlimit, NULL AS rolvaliduntil,
  _false AS rolbypassrls
FROM _session;

CREATE VIEW pg_class AS
SELECT _oid AS oid, _name AS relname, 2200 AS relnamespace, 0 AS reltype, 0 AS reloftype, 10 AS relowner, 0 AS relam,
  0 AS reltablespace, 0 AS relpages, -1.0 AS reltuples, 0 AS reltoastrelid, _false AS relhasindex,
  'p' AS relpersistence, 'r' AS relkind, 0 AS relchecks, _false AS relhasrules, _false AS relhastriggers,
  _false AS relhassubclass, _false AS relrowsecurity, _false AS relforcerowsecurity, 'd' AS relreplident,
  _false AS relispartition, NULL AS relacl, NULL AS reloptions, NULL AS relpartbound, 1 AS xmin
FROM _tables, _session WHERE _name <> 'pg_class';

CREATE VIEW pg_attribute AS
SELECT _table AS attrelid, _columns._name AS attname, _type AS atttypid, -1 AS attstattarget, _length AS attlen,
  _number AS attnum, 0 AS attndims, -1 AS atttypmod, 'p' AS attstorage, '' AS attcompression, _false AS attnotnull,
  _false AS atthasdef, '' AS attidentity, '' AS attgenerated, _false AS attisdropped, _true AS attislocal,
  0 AS attinhcount, 0 AS attcollation, NULL AS attacl, NULL AS attoptions, NULL AS attfdwoptions
FROM _columns JOIN _types ON _oid = _type, _session;

CREATE VIEW pg_type AS
SELECT _oid AS oid, _name AS typname, 11 AS typnamespace, 10 AS typowner, _length AS typlen, 'b' AS typtype,
  'U' AS typcategory, ',' AS typdelim, 0 AS typrelid, 0 AS typelem, _array AS typarray, _name || 'in' AS typinput,
  _false AS typnotnull, 0 AS typbasetype, -1 AS typtypmod, 0 AS typndims, 0 AS typcollation, NULL AS typdefault,
  _prefix || 'recv' AS typreceive, _prefix || 'send' AS typsend
-- ADBC recognises a type by the name of its receive function, which has an underscore for some types.
FROM (
  SELECT *, _name || iif(_name IN ('date', 'interval', 'json', 'jsonb', 'numeric', 'timestamp', 'timestamptz'), '_', '')
    AS _prefix
  FROM _types
), _session;

CREATE VIEW pg_description AS
SELECT _oid AS objoid, 1259 AS classoid, 0 AS objsubid, _description AS description FROM _tables
UNION ALL SELECT _table, 1259, _number, _description FROM _columns;

CREATE VIEW pg_tables AS
SELECT 'public' AS schemaname, relname AS tablename, 'fluvial' AS tableowner, NULL AS tablespace,
  relhasindex AS hasindexes, relhasrules AS hasrules, relhastriggers AS hastriggers, relrowsecurity AS rowsecurity
FROM pg_class;

-- The information schema.
CREATE VIEW schemata AS
SELECT _database AS catalog_name, nspname AS schema_name, 'fluvial' AS schema_owner FROM pg_namespace, _session;

CREATE VIEW tables AS
SELECT _database AS table_catalog, 'public' AS table_schema, relname AS table_name, 'BASE TABLE' AS table_type,
  'NO' AS is_insertable_into, 'NO' AS is_typed
FROM pg_class, _session;

CREATE VIEW columns AS
SELECT _database AS table_catalog, 'public' AS table_schema, _tables._name AS table_name, _columns._name AS column_name,
  _number AS ordinal_position, NULL AS column_default, 'YES' AS is_nullable, _sql_name AS data_type,
  NULL AS character_maximum_length, NULL AS character_octet_length,
  CASE _types._name WHEN 'int8' THEN 64 WHEN 'float8' THEN 53 END AS numeric_precision,
  CASE _types._name WHEN 'int8' THEN 0 END AS numeric_scale,
  CASE _types._name WHEN 'timestamptz' THEN 6 END AS datetime_precision, NULL AS collation_name,
  _database AS udt_catalog, 'pg_catalog' AS udt_schema, _types._name AS udt_name, 'NO' AS is_identity,
  'NEVER' AS is_generated, 'NO' AS is_updatable
FROM _columns JOIN _tables ON _tables._oid = _table JOIN _types ON _types._oid = _type, _session;
