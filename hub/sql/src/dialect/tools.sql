-- Statements with the tables, columns and syntax that client programs use on a new connection.
-- An empty line ends a case.

-- Metabase
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; SET SESSION TIMEZONE TO 'UTC'; show timezone;
select nspname, typname from pg_type t join pg_namespace n on n.oid = t.typnamespace
where t.oid in (select distinct enumtypid from pg_enum e);
SELECT TRUE AS "_" FROM "public"."datasets" WHERE 1 <> 1 LIMIT 0
-- has: _

with rights as (
  select NULL as role, t.schemaname as schema, t.name as table,
    pg_catalog.has_any_column_privilege(current_user, '"' || t.schemaname || '"."' || t.name || '"', 'update') as update,
    pg_catalog.has_table_privilege(current_user, '"' || t.schemaname || '"."' || t.name || '"', 'select') as select
  from (select schemaname, tablename as name from pg_catalog.pg_tables
    union select schemaname, viewname from pg_catalog.pg_views
    union select schemaname, matviewname from pg_catalog.pg_matviews) t
  where t.schemaname !~ '^pg_' and pg_catalog.has_schema_privilege(current_user, t.schemaname, 'usage'))
select t.* from rights t
-- has: NULL|public|datasets|f|t

select "n"."nspname" as "schema", c.relname as "name", case c.relkind when 'r' then 'TABLE' else null end as "type",
  nullif(stat.n_live_tup, 0), d.description
from "pg_catalog"."pg_class" as c inner join pg_catalog.pg_namespace as n on c.relnamespace = n.oid
left join pg_catalog.pg_description as d on c.oid = d.objoid and d.objsubid = 0 and d.classoid = 'pg_class'::regclass
left join pg_stat_user_tables as stat on n.nspname = stat.schemaname and c.relname = stat.relname
where n.nspname !~ '^pg_' and c.relkind in ('r', 'v') order by "type" asc, "schema" asc, "name" asc
-- has: public|clusters|TABLE|NULL|The member

select c.column_name as "name",
  case when c.udt_schema in ('public', 'pg_catalog') then format('%s', c.udt_name) else format('"%s"."%s"', c.udt_schema, c.udt_name) end,
  c.ordinal_position - 1 as "database-position", pk.column_name is not null as "pk?",
  (column_default is null or lower(column_default) = 'null') and is_nullable = 'NO'
    and not (column_default like '%nextval(%' or is_identity <> 'NO'), is_generated = 'ALWAYS',
  col_description(cast(cast(format('%I.%I', cast(c.table_schema as text), cast(c.table_name as text)) as regclass) as oid), c.ordinal_position)
from information_schema.columns as c
left join (select tc.table_name, kc.column_name from information_schema.table_constraints as tc
  inner join information_schema.key_column_usage as kc on tc.constraint_name = kc.constraint_name) as pk
  on c.table_name = pk.table_name and c.column_name = pk.column_name
where c.table_schema !~ '^information_schema|pg_' and c.table_name in ('files')
union all select a.attname, null, a.attnum - 1, false, false, false, col_description(r.oid, a.attnum)
from pg_catalog.pg_class as r inner join pg_catalog.pg_attribute as a on a.attrelid = r.oid where r.relkind = 'm'
order by "database-position" asc
-- has: size|int8|5|f|f|f|The size

select a.attname as "fk-column-name" from pg_constraint as c inner join pg_attribute as a on c.conrelid = a.attrelid
where c.contype = 'f'::char and a.attnum = ANY(c.conkey) order by "fk-column-name";
select trim(both '"' from pg_catalog.pg_get_indexdef(tmp.oid, tmp.pos, false)) as "field-name"
from (select c.oid, (information_schema._pg_expandarray(i.indkey)).n as pos
  from pg_catalog.pg_class as c inner join pg_catalog.pg_index as i on c.oid = i.indrelid) as tmp where tmp.pos = 1
-- has: field-name

-- DuckDB
select version(), (select count(*) from pg_settings where name like 'rds%')
-- has: PostgreSQL 14.0

BEGIN TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY;
select n.oid, enumtypid, enumlabel from pg_enum e join pg_namespace as n on (true) order by n.oid, enumsortorder;
select pg_namespace.oid, indexname from pg_indexes join pg_namespace on (schemaname=nspname) order by pg_namespace.oid;
select t.typrelid as id, t.typname as type, pg_class.xmin from pg_type t join pg_class on pg_class.oid = t.typrelid;
select pg_namespace.oid as namespace_id, relname, relpages, attname, pg_type.typname type_name, atttypmod, attndims ndim,
  attnum, pg_attribute.attnotnull as notnull, NULL constraint_id
from pg_class join pg_namespace on relnamespace = pg_namespace.oid join pg_attribute on pg_class.oid=attrelid
join pg_type on atttypid=pg_type.oid where attnum > 0
union all select 0, relname, NULL relpages, NULL, NULL, NULL, NULL, NULL attnum, NULL as notnull, pg_constraint.oid
from pg_class join pg_constraint on (pg_class.oid=conrelid)
order by namespace_id, relname, attnum, constraint_id
-- has: 2200|files|0|size|int8|-1|0|6|f|NULL

COPY (SELECT "name" FROM "public"."datasets" WHERE "files" > '0' AND "name" = 'a_b' COLLATE "C") TO STDOUT (FORMAT "binary");
-- has: a_b

-- asyncpg's pool
SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;
-- has: pg_advisory_unlock_all

-- ADBC
select oid, typname, typreceive, typarray from pg_catalog.pg_type
where (typreceive != 0 or typsend != 0) and typreceive::TEXT != 'array_recv' order by oid
-- has: 1184|timestamptz|timestamptz_recv|1185

-- ConnectorX
COPY (select name from datasets) TO STDOUT WITH BINARY
-- has: a_b
