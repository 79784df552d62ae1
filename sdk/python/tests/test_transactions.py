"""A transaction holds back the writes of the code that began it, and no others."""

import asyncio
import gzip
import multiprocessing
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

import fluvial


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "out"


@pytest.fixture
def out(client, folder):
    return client.create_dataset("out", folder, writable=True)


# Promise: python/own-transaction
def test_another_thread_is_not_in_the_transaction(out, folder):
    def write_in_a_transaction():
        with out.fs.transaction:
            out.write_bytes("committed", b"")

    with ThreadPoolExecutor(1) as thread, pytest.raises(KeyError), out.fs.transaction:
        out.write_bytes("discarded", b"")
        thread.submit(out.write_bytes, "plain", b"").result()
        thread.submit(out.fs.mv, out.url("plain"), out.url("moved")).result()
        thread.submit(write_in_a_transaction).result()
        out.write_bytes("discarded too", b"")
        assert sorted(os.listdir(folder)) == ["committed", "moved"]
        raise KeyError
    assert sorted(os.listdir(folder)) == ["committed", "moved"]


# Promise: python/own-transaction
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_is_not_in_the_transaction(out, folder):
    with out.fs.transaction:
        out.write_bytes("parent", b"")
        child = multiprocessing.get_context("fork").Process(target=out.write_bytes, args=["child", b""])
        child.start()
        child.join()
        assert (child.exitcode, os.listdir(folder)) == (0, ["child"])
    assert sorted(os.listdir(folder)) == ["child", "parent"]


# A transaction inside another is stored when the outer one is.
# Promise: python/own-transaction
def test_a_transaction_follows_its_task(client, out, folder):
    async def main():
        begun = asyncio.Event()
        ended = asyncio.Event()

        async def write_after(event, name):
            await event.wait()
            await dataset.write_bytes(name, b"")

        async with fluvial.AsyncClient(namespace=client.namespace) as hub:
            dataset = await hub.get_dataset("out")
            other = asyncio.create_task(write_after(begun, "other"))
            with pytest.raises(KeyError), dataset.fs.transaction:
                late = asyncio.create_task(write_after(ended, "late"))
                await asyncio.gather(dataset.write_bytes("a", b""), dataset.write_bytes("b", b""))
                begun.set()
                await other
                raise KeyError
            ended.set()
            await late

    asyncio.run(main())
    assert sorted(os.listdir(folder)) == ["late", "other"]


def test_an_inner_transaction_waits_for_the_outer_one(out, folder):
    with out.fs.transaction:
        out.write_bytes("log", b"1")
        with out.fs.transaction, out.open("log", "ab") as file:
            file.write(b"2")
        with pytest.raises(KeyError), out.fs.transaction:
            out.write_bytes("discarded", b"")
            raise KeyError
        assert os.listdir(folder) == []
    assert os.listdir(folder) == ["log"] and (folder / "log").read_bytes() == b"12"


def test_every_way_to_begin_and_to_open(out, folder):
    out.write_bytes("changed", b"old")
    out.fs.start_transaction()
    with out.open("changed", "r+b") as file:
        file.write(b"new")
    with out.fs.open(out.url("packed.gz"), "wt", compression="gzip") as file:
        file.write("text")
    assert os.listdir(folder) == ["changed"] and (folder / "changed").read_bytes() == b"old"
    out.fs.end_transaction()
    with out.fs.start_transaction():
        out.write_bytes("block", b"")
    out.write_bytes("after", b"")
    assert sorted(os.listdir(folder)) == ["after", "block", "changed", "packed.gz"]
    assert (folder / "changed").read_bytes() == b"new"
    assert gzip.decompress((folder / "packed.gz").read_bytes()) == b"text"
