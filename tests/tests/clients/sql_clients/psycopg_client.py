"""Uses the catalog through psycopg. The PG* variables name the hub and a reader of the dataset "photos"."""

import contextlib
import datetime as dt
import decimal
import threading

import psycopg

NUMBERS = "with recursive n(i) as (select 1 union all select i + 1 from n limit {}) "
ENDLESS = NUMBERS.format(-1) + "select count(*) from n"
NOW = dt.datetime.now(dt.timezone(dt.timedelta(hours=-11)))
HOUR = dt.timedelta(hours=1)


@contextlib.contextmanager
def fails(state, text=""):
    try:
        yield
    except psycopg.Error as error:
        found = error
    else:
        raise AssertionError(f"expected {state}")
    assert (found.sqlstate, text in str(found)) == (state, True), (found.sqlstate, found)


def types_and_parameters(db):
    for binary, mark in [(False, "%t"), (True, "%b"), (False, "%s")]:
        sql = (
            "select name, files, created_at, max(created_at), avg(files), null from datasets "
            "where name = any(?) and files = any(?) and created_at between ? and ? limit ?"
        ).replace("?", mark)
        # The sixth run uses a named statement.
        for _ in range(7):
            row = db.execute(sql, [["photos", 'a,"b'], [2, 70000], NOW - HOUR, NOW + HOUR, 1], binary=binary).fetchone()
            assert [type(value) for value in row] == [str, int, dt.datetime, dt.datetime, float, type(None)], row
            assert abs(row[2] - NOW) < HOUR
        for value in [-(2**63), -3, 0.1, "ü'; --", b"\0\xff", None, True, decimal.Decimal("-12345.5")]:
            assert db.execute(f"select {mark}", [value], binary=binary).fetchone() == (value,), value
        row = db.execute(f"select {mark}::timestamptz, {mark}", [NOW, NOW.date()], binary=binary).fetchone()
        assert row == (NOW, NOW.date()), row
        sql = f"select {mark} - {mark}, {mark} * 2, array_agg(name) from datasets"
        row = db.execute(sql, [NOW, HOUR, -HOUR], binary=binary).fetchone()
        assert row == (NOW - HOUR, -2 * HOUR, ["photos"]), row
    with db.cursor().copy("copy (select name, files, null from datasets) to stdout (format binary)") as copy:
        copy.set_types(["text", "int8", "text"])
        assert list(copy.rows()) == [("photos", 2, None)]
    # This product overflows to a float, whose bytes a client would decode as the integer that was described.
    overflow = "copy (select files * 9223372036854775807 from datasets) to stdout (format binary)"
    with fails("42804"), db.cursor().copy(overflow) as copy:
        list(copy)
    empty = db.execute("select created_at, count(*) from datasets where 0 group by 1")
    assert [column.type_display for column in empty.description] == ["timestamptz", "int8"]
    assert db.execute("select count(*) > %s from datasets", ["0"]).fetchone() == (1,)
    literal = psycopg.ClientCursor(db).execute("select %s from datasets where created_at > %s", ["a\\b", NOW - HOUR])
    assert literal.fetchall() == [("a\\b",)]


def description_before_execution(db):
    db.pgconn.prepare(b"s", b"select sum(files), max(created_at), '[1.5]' ->> 0 from datasets where files > $1")
    described = db.pgconn.describe_prepared(b"s")
    assert [described.param_type(0), *map(described.ftype, range(3))] == [20, 20, 1184, 701]


def transactions_and_cursors(db):
    with db.transaction():
        with fails("42P01"), db.transaction():
            db.execute("select * from absent")
        with db.cursor("named") as cursor:
            assert [i for (i,) in cursor.execute(NUMBERS.format("%s") + "select i from n", [250])] == [*range(1, 251)]
    db.execute("begin read only")
    with fails("25006"):
        db.execute("delete from datasets")
    with fails("25P02"):
        db.execute("select 1")
    db.rollback()
    with fails("42703"), db.pipeline():
        db.execute("select absent")
        db.execute("select 1")
    db.execute("set time zone 'Asia/Kolkata'")
    assert db.execute("select now()").fetchone()[0].utcoffset() == 5.5 * HOUR
    assert db.execute("show timezone").fetchone() == ("Asia/Kolkata",)


def limits(db):
    with fails("54000", "more than 100000 rows"):
        db.execute(NUMBERS.format(100_001) + "select i from n")
    with fails("54000", "bytes"):
        db.execute(NUMBERS.format(100) + "select zeroblob(1000000) from n")
    for sql in ["select * from fv_objects", "pragma table_list", "attach ':memory:' as pg_other"]:
        with fails("42501"):
            db.execute(sql)
    with fails("0A000", "write UNION ALL"):
        db.execute("select name from datasets group by cube (name)")
    with fails("22012", "nullif"):
        db.execute("select files / 0 from datasets")
    with fails("22000", "several rows"):
        db.execute("select (select name from files)")
    with contextlib.ExitStack() as stack, fails(None, "too many connections"):
        for _ in range(64):
            stack.enter_context(psycopg.connect())
    with contextlib.suppress(psycopg.OperationalError):
        db.execute("select length(%s)", ["x" * 2_000_000])
    assert db.closed


def cancellation(db):
    def repeat(cancel, done):
        while not done.wait(0.05):
            cancel()

    # The first is in plain text, the second over TLS.
    for cancel in [db.cancel, db.cancel_safe]:
        done = threading.Event()
        thread = threading.Thread(target=repeat, args=(cancel, done), daemon=True)
        thread.start()
        with fails("57014", "user request"):
            db.execute(ENDLESS)
        done.set()
        thread.join()
    db.execute("set statement_timeout = '50ms'")
    with fails("57014", "statement timeout"):
        db.execute(ENDLESS)
    db.execute("reset all")
    assert db.execute("select 1").fetchone() == (1,)


for check in [types_and_parameters, description_before_execution, transactions_and_cursors, cancellation, limits]:
    with psycopg.connect(autocommit=True) as connection:
        check(connection)
