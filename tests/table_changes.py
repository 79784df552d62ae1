"""Writes tables in the forms in which people save them, changes them, and compares the catalog with the libraries.

The columns, rows and changed columns must be those that PyArrow, pandas or `deltalake` read back, or be marked as
incomplete. Most must not be marked. `--seed` makes other tables, and `--write-only` needs no fleet.
"""

import argparse
import csv
import importlib
import random
import re
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from table_readers import Fleet

# CI checks the types of this file without these libraries.
arrow, feather, parquet, deltalake, pandas = map(
    importlib.import_module, ["pyarrow", "pyarrow.feather", "pyarrow.parquet", "deltalake", "pandas"]
)

ROUNDS = 4
# A diff prints up to 50 changed columns.
TABLES_PER_DATASET = 15
MAX_MARKED_SHARE = 1 / 3
# For each encoding, some names and values that its users have.
WORDS = {
    "utf-8": ["société", "имя", "名前", "town"],
    "utf-8-sig": ["größe", "město", "town"],
    "utf-16": ["société", "имя", "town"],
    "cp1252": ["société", "prénom", "numéro"],
    "cp1251": ["фамилия", "город", "улица"],
    "shift_jis": ["なまえ", "住所", "電話番号"],
}

# A data frame of pandas.
Frame = Any
# Saves a frame in a folder, and returns what the library reads back. The last argument is the version.
Save = Callable[[Frame, Path, int], Frame]


@dataclass
class Case:
    """A table in a folder of its own."""

    folder: Path
    form: str
    save: Save
    frames: list[Frame]
    read_back: list[Frame] = field(default_factory=list)

    def write(self, version: int) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        self.read_back.append(self.save(self.frames[version - 1], self.folder, version))

    def changes(self) -> set[tuple[str, str]]:
        old, new = ({name: (str(it[name].dtype), fields(it, name)) for name in it} for it in self.read_back)
        retyped = {("~", name) for name in old.keys() & new.keys() if old[name] != new[name]}
        return retyped | {("+", name) for name in new.keys() - old} | {("-", name) for name in old.keys() - new}


def fields(frame: Frame, column: str) -> set[str]:
    """The names of a column's nested fields."""
    return {name for value in frame[column] if isinstance(value, dict) for name in value}


def save_parquet(frame: Frame, folder: Path, _: int) -> Frame:
    parquet.write_table(arrow.Table.from_pandas(frame, preserve_index=False), folder / "t.parquet", row_group_size=7)
    return parquet.read_table(folder / "t.parquet").to_pandas()


def save_feather(frame: Frame, folder: Path, _: int) -> Frame:
    frame.to_feather(folder / "t.feather")
    return feather.read_table(folder / "t.feather").to_pandas()


def save_parts(frame: Frame, folder: Path, version: int) -> Frame:
    """Like Spark, replaces all files by files with new names."""
    for file in list(folder.iterdir()):
        file.unlink()
    for part in range(3):
        frame[part::3].to_parquet(folder / f"part-{part}-of-run-{version}.parquet", index=False)
    return pandas.read_parquet(folder)


def save_delta(frame: Frame, folder: Path, _: int) -> Frame:
    table = arrow.Table.from_pandas(frame, preserve_index=False)
    deltalake.write_deltalake(folder, table, mode="overwrite", schema_mode="overwrite")
    deltalake.DeltaTable(folder).create_checkpoint()
    deltalake.write_deltalake(folder, table.slice(0, 3), mode="append")
    return deltalake.DeltaTable(folder).to_pyarrow_table(engine="datafusion").to_pandas()


def save_json_lines(frame: Frame, folder: Path, _: int) -> Frame:
    frame.to_json(folder / "t.jsonl.gz", orient="records", lines=True)
    return pandas.read_json(folder / "t.jsonl.gz", lines=True)


def save_unquoted(frame: Frame, folder: Path, _: int) -> Frame:
    """Writes TSV in which quotation marks are ordinary characters."""
    frame = frame.copy()
    frame.iloc[2, 1], frame.iloc[-2, 1] = '"Heroes and other songs', 'Blue 12" single'
    frame.to_csv(folder / "t.tsv", sep="\t", index=False, quoting=csv.QUOTE_NONE, quotechar=None)
    return pandas.read_csv(folder / "t.tsv", sep="\t", quoting=csv.QUOTE_NONE)


def text_form(chance: random.Random, encoding: str) -> tuple[str, Save]:
    """Chooses how a delimited text is written."""
    separator = chance.choice(",,;\t|")
    newline = chance.choice(["\n", "\r\n"])
    quoting = chance.choice([csv.QUOTE_MINIMAL, csv.QUOTE_NONNUMERIC, csv.QUOTE_ALL])
    # `{rest}` stands for the empty cells with which a spreadsheet fills a row.
    title = chance.choice([
        [], [], [], [""], ["Customer report", ""], ["Customers, March 2026"],
        [f"Account holder{separator}Some Name", ""], ["Customer report{rest}", "{rest}"],
    ])  # fmt: skip
    empty_lines = chance.choice([0, 0, 2])

    def save(frame: Frame, folder: Path, _: int) -> Frame:
        path = folder / ("t.tsv" if separator == "\t" else "t.csv")
        above = "".join(line.format(rest=separator * (frame.shape[1] - 1)) + newline for line in title)
        body = frame.to_csv(sep=separator, index=False, lineterminator=newline, quoting=quoting)
        path.write_bytes((above + body + newline * empty_lines).encode(encoding))
        return pandas.read_csv(path, sep=separator, encoding=encoding, skiprows=len(title))

    return f"text with {separator!r} and quoting {quoting} in {encoding} below {title}", save


def make_case(chance: random.Random, folder: Path, save: Save | None, encoding: str) -> Case:
    """Makes the two versions of a table. Without `save`, it is a delimited text."""
    form, save = (save.__name__, save) if save else text_form(chance, encoding)
    words = WORDS[encoding]
    rows = chance.randint(20, 200)
    # Each table has a column of its own, because files with the same columns would be one table.
    old = pandas.DataFrame({
        f"id_{folder.name}": range(rows),
        chance.choice(words): [" ".join(chance.choices(words, k=3)) for _ in range(rows)],
        "amount": [chance.randint(1, 999) for _ in range(rows)],
        "email": [f"user{row}@example.org" for row in range(rows)],
    })  # fmt: skip
    if form.startswith("text"):
        old["remark"] = chance.choices(["fine", 'said "yes", twice', "a; b | c", "two\nlines"], [20, 1, 1, 1], k=rows)
    elif save is not save_unquoted:
        old["user"] = [{"login": f"user{row}", "age": row} for row in range(rows)]

    new = old.head(rows - chance.randint(1, 9)).copy()
    for change in chance.sample(["add", "remove", "retype", "nest"], chance.randint(0, 3)):
        if change == "add":
            new["score"] = 0.25
        elif change == "remove":
            del new["email"]
        elif change == "retype":
            new["amount"] = new["amount"] + 0.5
        elif "user" in new:
            new["user"] = [{**user, "phone": "none"} for user in new["user"]]
    return Case(folder, form, save, [old, new])


def make_cases(seed: int, work: Path) -> list[Case]:
    chance = random.Random(seed)
    others = [save_parquet, save_feather, save_parts, save_delta, save_json_lines, save_unquoted]
    forms: list[tuple[Save | None, str]] = [(save, "utf-8") for save in others]
    forms += [(None, encoding) for encoding in [*WORDS, "utf-8", "utf-8", "utf-8"]]
    return [
        make_case(chance, work / f"set-{number // TABLES_PER_DATASET}" / f"t{number}", save, encoding)
        for number, (save, encoding) in enumerate(forms * ROUNDS)
    ]


class Check:
    """Compares the catalog with the cases."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.problems: list[str] = []
        # The folders of the tables for which the catalog gives no whole answer, or no exact number of rows.
        self.incomplete: set[Path] = set()
        self.estimated: set[Path] = set()

    def expect(self, case: Case, what: str, found: object, expected: object) -> None:
        if found != expected:
            self.problems.append(f"{case.folder.name} ({case.form}): {what}: found {found}, expected {expected}")

    def tables(self, name: str, version: int, cases: list[Case]) -> None:
        query = self.fleet.query
        deadline = time.monotonic() + 60
        while not query(f"select 1 from datasets where name = '{name}' and described_version = {version}"):
            assert time.monotonic() < deadline, f"{name}@{version} was not described"
            time.sleep(0.05)
        found = [
            query(f"select * from {table} where dataset = '{name}' and version = {version} order by {order}")
            for table, order in [("tables", "path"), ("columns", "position"), ("skipped_paths", "path")]
        ]
        for case in cases:
            tables, columns, skipped = (
                [row for row in rows if row["path"].split("/")[0] == case.folder.name] for rows in found
            )
            frame = case.read_back[version - 1]
            if skipped:
                self.incomplete.add(case.folder)
                continue
            self.expect(case, "tables", len(tables), 1)
            for table in tables:
                if table["is_estimate"] or table["row_count"] is None:
                    self.estimated.add(case.folder)
                else:
                    self.expect(case, "rows", table["row_count"], len(frame))
                if table["columns_uncertain"]:
                    self.incomplete.add(case.folder)
                    continue
                types = {column["name"]: column["data_type"] for column in columns}
                self.expect(case, "columns", list(types), list(frame))
                lacking = [it for column in frame for it in fields(frame, column) if it not in types.get(column, "")]
                self.expect(case, "nested fields that are not named", lacking, [])

    def diff(self, name: str, cases: list[Case]) -> None:
        output = self.fleet.run(f"dataset diff {name}@1 {name}@2")
        lines = re.findall(r"^  ([-+~]) (\S+) \(.*\) in (t\d+)\b", output, re.MULTILINE)
        for case in cases:
            found = {(mark, column) for mark, column, folder in lines if folder == case.folder.name}
            self.expect(case, "changes", found, set() if case.folder in self.incomplete else case.changes())
        folders = {case.folder for case in cases}
        must, may = bool(folders & self.incomplete), bool(folders & (self.incomplete | self.estimated))
        if ("is incomplete" in output) not in (must, may):
            self.problems.append(f"{name}: the diff must say that it is incomplete just if a table is:\n{output}")


def compare(fleet: Fleet, cases: list[Case]) -> list[str]:
    """Writes and registers the first version of each table, and then the second. Returns the problems."""
    check = Check(fleet)
    for folder in dict.fromkeys(case.folder.parent for case in cases):
        own = [case for case in cases if case.folder.parent == folder]
        for version in (1, 2):
            for case in own:
                case.write(version)
            if version == 1:
                fleet.run(f"dataset create {folder.name} --source {folder} --wait")
            else:
                fleet.run(f"dataset rescan {folder.name}")
            check.tables(folder.name, version, own)
        check.diff(folder.name, own)
    marked = [case.form for case in cases if case.folder in check.incomplete | check.estimated]
    print(f"{len(marked)} of {len(cases)} tables are marked as incomplete or estimated", *marked, sep="\n  ")
    if len(marked) > MAX_MARKED_SHARE * len(cases):
        check.problems.append(f"more than {MAX_MARKED_SHARE:.0%} of the tables are marked")
    return check.problems


def main() -> None:
    """Exits with the problems, if there are any."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--write-only", action="store_true")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        cases = make_cases(arguments.seed, Path(name))
        if arguments.write_only:
            for case in cases:
                case.write(1)
                case.write(2)
                assert [list(it) for it in case.read_back] == [list(it) for it in case.frames], case.form
                print(case.form, [len(it) for it in case.read_back], sorted(case.changes()))
            return
        fleet = Fleet(Path(name))
        try:
            problems = compare(fleet, cases)
        finally:
            fleet.kill()
    sys.exit("\n".join(problems) or None)


if __name__ == "__main__":
    main()
