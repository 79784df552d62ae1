"""Uses the catalog through asyncpg's pool, ADBC and ConnectorX, each with its default settings.

The PG* variables name the hub and a reader of the dataset "photos".
"""

import asyncio
import datetime as dt
import json
import os
import urllib.parse

import adbc_driver_postgresql.dbapi
import asyncpg
import connectorx

TIME = dt.datetime(2026, 3, 1, 12, 30, 0, 250, dt.UTC)
COLUMNS = {
    "name": "photos",
    "files": 2,
    "9007199254740993": 9007199254740993,
    "files / 8.0::float8": 0.25,
    "files > 1": True,
    "created_at > now()": False,
    "timestamptz '2026-03-01 13:30:00.00025+01'": TIME,
    "'ü'": "ü",
    "description": None,
    "wanted_copies": None,
    "checked_at": None,
    "null": None,
    "json_build_object('n', files)": {"n": 2},
}
ALIASED = ", ".join(f"{column} as c{at}" for at, column in enumerate(COLUMNS))
QUERY = f"select {ALIASED} from datasets"
FILTER = " where name = $1 and files = $2 and created_at > $3"
PARAMETERS = ("photos", 2, dt.datetime(2000, 1, 1, tzinfo=dt.UTC))


def check(rows):
    [(*values, document)] = rows
    found = [(value, type(value)) for value in [*values, json.loads(document)]]
    assert found == [(value, type(value)) for value in COLUMNS.values()], found


def check_arrow(table):
    check(row.values() for row in table.to_pylist())
    # The columns of NULLs have their types too.
    types = [str(table.field(f"c{at}").type).split("[")[0].removeprefix("large_") for at in (8, 9, 10)]
    assert types == ["string", "int64", "timestamp"], table.schema


async def with_asyncpg():
    async with asyncpg.create_pool() as pool:
        check(await pool.fetch(QUERY))
        check(await pool.fetch(QUERY + FILTER, *PARAMETERS))
        async with pool.acquire() as db:
            await db.execute("set timezone = 'Asia/Tokyo'")
        assert await pool.fetchval("show timezone") != "Asia/Tokyo"


def with_adbc():
    with adbc_driver_postgresql.dbapi.connect("postgresql://") as db, db.cursor() as cursor:
        check_arrow(cursor.execute(QUERY).fetch_arrow_table())
        check_arrow(cursor.execute(QUERY + FILTER, PARAMETERS).fetch_arrow_table())
        assert cursor.execute(QUERY + " where false").fetchall() == []
        assert str(db.adbc_get_table_schema("datasets").field("files").type) == "int64"
        db.commit()


def read_with_connectorx(sql, **options):
    settings = {name: urllib.parse.quote(value, safe="") for name, value in os.environ.items() if name.startswith("PG")}
    uri = (
        "postgresql://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}?sslmode=require&sslrootcert={PGSSLROOTCERT}"
    )
    return connectorx.read_sql(uri.format_map(settings), sql, return_type="arrow", **options)


def with_connectorx():
    check_arrow(read_with_connectorx(QUERY))
    check_arrow(read_with_connectorx(QUERY, partition_on="c1", partition_num=2))
    assert read_with_connectorx(QUERY + " where false").num_rows == 0


asyncio.run(with_asyncpg())
with_adbc()
with_connectorx()
