"""The real files that `as_file` gives."""

import errno
import fcntl
import os
import random
import subprocess
import tarfile

import pytest
from support import needs_root, until

import fluvial
from fluvial import _host
from fluvial._fs import real_files, session

LARGE = random.Random(2).randbytes(3 << 20)


@pytest.fixture
def files(tmp_path):
    (tmp_path / "model/shards").mkdir(parents=True)
    (tmp_path / "model/shards/1").write_bytes(LARGE)
    (tmp_path / "model/shards/2").write_bytes(b"old")
    (tmp_path / "model/serve.sh").touch(0o755)
    (tmp_path / "model/best").symlink_to("shards/1")
    return tmp_path / "model"


def contents(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


# A directory from `as_file` has no links that the dataset lacks, so `tar` and `cp -r` pack it whole. Writing to it
# changes no cache and no source. A copy shares its blocks with the cache if the file system has reflinks.
@pytest.mark.parametrize("cached", [False, True])
def test_a_directory_is_packed_whole_and_is_private(client, files, tmp_path, cached):
    model = client.create_dataset("model", files)
    expected = contents(files)
    if cached:
        model.preload().run().wait()
    with model.as_file("") as path:
        subprocess.run(["tar", "-cf", tmp_path / "model.tar", "-C", path, "."], check=True)
        subprocess.run(["cp", "-r", path, tmp_path / "copy"], check=True)
        assert (path / "best").stat().st_mtime == pytest.approx((files / "best").stat().st_mtime, abs=0.001)
        for name in expected:
            with (path / name).open("r+b") as file:
                file.write(b"changed")
    with tarfile.open(tmp_path / "model.tar") as archive:
        assert {one.name[2:]: archive.extractfile(one).read() for one in archive if one.isfile()} == expected
    assert contents(tmp_path / "copy") == contents(files) == expected
    assert {name: model.read_bytes(name) for name in expected} == expected
    assert [name for name in expected if os.access(tmp_path / "copy" / name, os.X_OK)] == ["serve.sh"]


def test_a_copy_goes_on_where_the_kernel_gives_up(client, files, monkeypatch):
    tried = []

    def clone(*_):
        tried.append("clone")
        raise OSError(errno.EOPNOTSUPP, "no shared blocks")

    def copy_range(source, target, count, offset, _):
        tried.append("range")
        if offset:
            raise OSError(errno.EXDEV, "another file system")
        return os.pwrite(target, os.pread(source, min(count, 2), 0), 0)

    model = client.create_dataset("model", files)
    monkeypatch.setattr(fcntl, "ioctl", clone)
    monkeypatch.setattr(os, "copy_file_range", copy_range, raising=False)
    with model.as_file("shards") as path:
        assert contents(path) == contents(files / "shards")
    assert tried == ["clone", "range", "range"] * 2


def replace(file, data):
    (file.parent / "next").write_bytes(data)
    (file.parent / "next").replace(file)


# In a pinned mount or volume, and in a read-only input of a `process` step, `as_file` gives the path there. Otherwise
# it copies a directory to `$TMPDIR`, and links a single file where that is safe. A write to such a path fails or
# changes a private copy, so give `numpy.memmap` the mode `r` or `c`.
# Promise: python/one-version
@needs_root
@pytest.mark.parametrize("as_volume", [False, True])
@pytest.mark.parametrize("writable", [False, True])
def test_a_block_keeps_its_version_while_the_mount_moves_on(client, files, tmp_path, monkeypatch, writable, as_volume):
    model = client.create_dataset("model", files, writable=writable)
    with model.mount(tmp_path / "mount") as mount:
        if as_volume:
            monkeypatch.setattr(_host, "volume", lambda *_: mount)
            session.expire_views()
        if writable:
            (mount / "shards/3").write_bytes(b"not scanned yet")
        expected = contents(files)
        with model.as_file("") as whole, model.as_file("shards/1") as large, model.as_file("shards/2") as small:
            for name in ("1", "2"):
                replace((mount if writable else files) / "shards" / name, b"newer")
            model.rescan()
            until(lambda: (mount / "shards/1").stat().st_size == (mount / "shards/2").stat().st_size == 5)
            assert contents(whole) == expected
            assert (large.read_bytes(), small.read_bytes()) == (LARGE, b"old")


@needs_root
def test_the_input_of_a_step_is_not_copied(client, files, tmp_path, monkeypatch):
    model = client.create_dataset("model", files)
    with model.mount(tmp_path / "mount") as mount:
        monkeypatch.setenv("FLUVIAL_RESULT", str(tmp_path / "result"))
        session.expire_views()
        with model.as_file("shards") as path:
            assert path == mount / "shards"


# In a writable mount, a pod's volume that follows the dataset, or a source with writes that are not scanned yet, the
# copy is repeated for the files that change until a listing finds no change. After eight rounds with changes, `as_file`
# raises `SourceChanged`. In a mount, it recognises a change by size and modification time.
@needs_root
def test_files_that_change_during_the_copy_are_copied_again(client, files, tmp_path, monkeypatch):
    model = client.create_dataset("model", files, writable=True)
    copy = real_files._copy
    saves = [b"second", b"the third"]

    def copy_and_save(*arguments):
        copy(*arguments)
        if saves:
            data = saves.pop(0)
            for name in ("1", "2"):
                replace(mount / "shards" / name, data)

    monkeypatch.setattr(real_files, "_copy", copy_and_save)
    with model.mount(tmp_path / "mount") as mount:
        with model.as_file("shards") as path:
            assert contents(path) == {"1": b"the third", "2": b"the third"}
        saves += [b"x" * size for size in range(100)]
        with pytest.raises(fluvial.SourceChanged, match="pause its writers"), model.as_file("shards"):
            pass


@needs_root
def test_a_write_that_misses_the_writable_mount_is_reported(client, files, tmp_path):
    model = client.create_dataset("model", files, writable=True)
    with (
        model.mount(tmp_path / "mount"),
        pytest.warns(fluvial.FluvialWarning, match="private copy"),
        model.as_file("") as path,
    ):
        (path / "new").write_text("lost")
    assert not (files / "new").exists()


def test_a_writer_gets_its_own_files(client, files):
    model = client.create_dataset("model", files, writable=True)
    model.write_bytes("shards/2", b"written")
    with model.as_file("") as path:
        model.write_bytes("shards/2", b"later")
        assert contents(path) == contents(files) | {"shards/2": b"written"}


# A single file on this machine is linked instead of copied, if nothing can be written through the link. If that is an
# uncached source file, and a program rewrites it in place, the block raises `SourceChanged` at its end. A memory map of
# such a file shows the later writes. If the agent runs as root, the link to a file over 1 MiB cannot be resolved with
# `realpath`, but the file's directory can.
@needs_root
def test_a_source_that_is_rewritten_in_place_fails_the_block(client, files):
    model = client.create_dataset("model", files)
    with pytest.raises(fluvial.SourceChanged), model.as_file("shards/1"):
        (files / "shards/1").write_bytes(b"newer")
